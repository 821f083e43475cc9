package kernels

import (
	"bytes"
	"testing"
)

func TestImagesBelongToSources(t *testing.T) {
	if got, want := Digest(), SourcesDigest(); got != want {
		t.Fatalf("the images were compiled from other sources (%.12s…, want %.12s…): run make kernels", got, want)
	}
}

func TestImage(t *testing.T) {
	for _, a := range Architectures() {
		image, err := Image(a[0], a[1])
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.HasPrefix(image, []byte("\x7fELF")) {
			t.Fatalf("compute capability %d.%d: found no cubin", a[0], a[1])
		}
		// The architecture is in the first or second byte of the ELF flags, depending on the ABI.
		flags := image[48:]
		if image[7] == 0x41 {
			flags = flags[1:]
		}
		if got, want := int(flags[0]), a[0]*10+a[1]; got != want {
			t.Errorf("compute capability %d.%d: found a cubin for sm_%d", a[0], a[1], got)
		}
	}
	older, err := Image(10, 0)
	if err != nil {
		t.Fatal(err)
	}
	if image, err := Image(10, 3); err != nil || !bytes.Equal(image, older) {
		t.Errorf("compute capability 10.3: found another image than that for 10.0 (%v)", err)
	}
	image, err := Image(13, 0)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Contains(image, []byte(".target sm_80")) {
		t.Errorf("compute capability 13.0: found no PTX for sm_80 and newer")
	}
}

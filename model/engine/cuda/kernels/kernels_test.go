package kernels

import (
	"bytes"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestImagesMatchSources(t *testing.T) {
	got := Digest()
	want := SourcesDigest()
	require.Equalf(t, want, got, "the images are stale (source digest %.12s; run make kernels)", got)
}

// Each image must record the current sources' digest and define exactly the kernels that its
// architecture supports.
func TestImageContents(t *testing.T) {
	needsBF16 := map[string]bool{"sources_" + SourcesDigest(): false}
	declaration := regexp.MustCompile(`(?m)^(BF16_)?KERNEL\((\w+)`)
	for _, file := range Files() {
		text, err := Sources.ReadFile(file)
		require.NoError(t, err)
		for _, m := range declaration.FindAllStringSubmatch(string(text), -1) {
			needsBF16[m[2]] = m[1] != ""
		}
	}

	for _, a := range append(Architectures(), [2]int{99, 0}) { // The last one selects PTX.
		image, err := Image(a[0], a[1])
		require.NoError(t, err)
		for name, bf16 := range needsBF16 {
			got := bytes.Contains(image, []byte(".text."+name+"\x00")) ||
				bytes.Contains(image, []byte(".entry "+name+"("))
			want := a[0] >= 8 || !bf16
			assert.Equalf(t, want, got, "whether sm_%d%d defines %s; run make kernels", a[0], a[1], name)
		}
	}
}

// The emulator runs the PTX, so each cubin must have been assembled from exactly that.
func TestCubinsComeFromPTX(t *testing.T) {
	for _, a := range Architectures() {
		ptx, err := Read(PTXOf(a[0]))
		require.NoError(t, err)
		cubin, err := Read(Cubin(a[0], a[1]))
		require.NoError(t, err)

		recordsOrigin := bytes.Contains(cubin, []byte(".text."+OriginKernel(ptx)+"\x00"))
		assert.Truef(t, recordsOrigin, "sm_%d%d was assembled from other PTX; run make kernels", a[0], a[1])
	}
}

func TestImage(t *testing.T) {
	for _, a := range Architectures() {
		image, err := Image(a[0], a[1])
		require.NoError(t, err)
		require.Equalf(t, "\x7fELF", string(image[:4]), "compute capability %d.%d needs a cubin", a[0], a[1])

		// The architecture is in the first or second byte of the ELF flags, depending on the ABI.
		flags := image[48:]
		if image[7] == 0x41 {
			flags = flags[1:]
		}
		assert.Equal(t, a[0]*10+a[1], int(flags[0]), "the architecture of the cubin")
	}

	older, err := Image(10, 0)
	require.NoError(t, err)
	image, err := Image(10, 3)
	require.NoError(t, err, "compute capability 10.3 does not use the cubin for 10.0")
	assert.Equal(t, older, image, "compute capability 10.3 does not use the cubin for 10.0")

	image, err = Image(13, 0)
	require.NoError(t, err)
	assert.Contains(t, string(image), ".target sm_80", "compute capability 13.0 does not use the PTX image")
}

package tensorboard

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// events match testdata/make_events.py.
var events = []struct {
	step    int64
	scalars []Scalar
}{
	{1, []Scalar{{"train/loss", 2.5}, {"train/learning_rate", 0.3}}},
	{2, []Scalar{{"train/loss", 0.1}, {"train/learning_rate", 0}}},
	{300, []Scalar{{"eval/score", 99.6}}},
}

// golden is the output of TensorBoard's writer for the events.
func golden(t *testing.T) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("testdata", "events.golden"))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestRecordsEqualTensorBoards(t *testing.T) {
	dir := t.TempDir()
	f, err := os.Create(filepath.Join(dir, FileName))
	require.NoError(t, err)
	defer f.Close()

	file := &File{f: f, last: map[string]int64{}}
	require.NoError(t, file.write(versionEvent(time.UnixMicro(1_250_000))))
	for _, e := range events {
		require.NoError(t, file.Add(e.step, time.UnixMicro(1_500_000+e.step*1_000_000), e.scalars...))
	}

	got, err := os.ReadFile(f.Name())
	require.NoError(t, err)
	if want := golden(t); !bytes.Equal(got, want) {
		t.Errorf("found %d bytes\n%x\nwant %d\n%x", len(got), got, len(want), want)
	}
}

// readAll returns the steps of all events and the length of the good part.
func readAll(t *testing.T, data []byte) (steps []int64, size int64) {
	t.Helper()
	size, err := read(bytes.NewReader(data), func(step int64, _ []Scalar) { steps = append(steps, step) })
	if err != nil {
		t.Fatal(err)
	}
	return steps, size
}

func TestRead(t *testing.T) {
	i := 0
	_, err := read(bytes.NewReader(golden(t)), func(step int64, scalars []Scalar) {
		want := events[i]
		i++
		same := slices.EqualFunc(scalars, want.scalars, func(a, b Scalar) bool {
			return a.Tag == b.Tag && a.Value == float64(float32(b.Value))
		})
		if step != want.step || !same {
			t.Errorf("found step %d, %v, want %v", step, scalars, want)
		}
	})
	if err != nil || i != len(events) {
		t.Errorf("%d events, %v, want %d", i, err, len(events))
	}
}

// A file is readable up to its first corrupt byte.
func TestCorruptFile(t *testing.T) {
	whole := golden(t)
	ends := []int{0}
	for i := 0; i < len(whole); {
		i += 16 + int(whole[i])
		ends = append(ends, i)
	}
	for at := range whole {
		want := int64(ends[slices.IndexFunc(ends, func(end int) bool { return end > at })-1])
		if _, size := readAll(t, whole[:at]); size != want {
			t.Errorf("truncated at %d: %d valid bytes, want %d", at, size, want)
		}
		flipped := bytes.Clone(whole)
		flipped[at] ^= 0x10
		if _, size := readAll(t, flipped); size != want {
			t.Errorf("corrupt at %d: %d good bytes, want %d", at, size, want)
		}
	}
}

func TestReopenAppends(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "tensorboard")
	for start := int64(0); start < 30; start += 10 {
		f, err := Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		if last := f.Last("a"); last != max(start-1, -1) || f.Last("b") != -1 {
			t.Errorf("last steps %d and %d, want %d and -1", last, f.Last("b"), start-1)
		}
		for step := start; step < start+10; step++ {
			if err := f.Add(step, time.Now(), Scalar{"a", float64(step)}); err != nil {
				t.Fatal(err)
			}
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		// Simulate a torn write.
		raw, err := os.OpenFile(filepath.Join(dir, FileName), os.O_APPEND|os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := raw.Write(golden(t)[40:60]); err != nil {
			t.Fatal(err)
		}
		raw.Close()
	}
	data, err := os.ReadFile(filepath.Join(dir, FileName))
	if err != nil {
		t.Fatal(err)
	}
	if steps, _ := readAll(t, data); len(steps) != 30 || steps[29] != 29 {
		t.Errorf("found steps %v, want 0 to 29", steps)
	}
}

func FuzzRead(f *testing.F) {
	data, err := os.ReadFile(filepath.Join("testdata", "events.golden"))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Add(appendRecord(nil, []byte{0x2a, 0x7f}))
	f.Fuzz(func(t *testing.T, data []byte) {
		var before string
		size, err := read(bytes.NewReader(data), func(step int64, scalars []Scalar) {
			before += fmt.Sprint(step, scalars)
		})
		if err != nil || size > int64(len(data)) {
			t.Fatalf("%d good bytes of %d: %v", size, len(data), err)
		}
		var again string
		if n, _ := read(bytes.NewReader(data[:size]), func(step int64, scalars []Scalar) {
			again += fmt.Sprint(step, scalars)
		}); n != size || again != before {
			t.Errorf("rereading the %d valid bytes returned %d", size, n)
		}
	})
}

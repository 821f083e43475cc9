package checkpoint

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// torchDir holds files that PyTorch and PEFT wrote: see model/parity/README.md.
var torchDir = filepath.Join("..", "parity", "testdata", "torch")

// TestTorchFile checks that a state dict matches its safetensors equivalent, including strided and
// aliased tensors.
func TestTorchFile(t *testing.T) {
	want, err := Open(filepath.Join(torchDir, "state.safetensors"))
	require.NoError(t, err)
	defer want.Close()

	for _, name := range []string{"state.bin", "protocol4.bin", "legacy.bin"} {
		got, err := Open(filepath.Join(torchDir, name))
		require.NoError(t, err)
		defer got.Close()
		assert.Equal(t, want.Names(), got.Names(), name)

		for _, tensor := range want.Names() {
			w, err := want.Tensor(tensor)
			require.NoError(t, err)
			g, err := got.Tensor(tensor)
			require.NoErrorf(t, err, "%s: tensor %s", name, tensor)
			assert.Equalf(t, w.DType, g.DType, "%s: tensor %s", name, tensor)
			assert.Equalf(t, w.Shape, g.Shape, "%s: tensor %s", name, tensor)
			assert.Equalf(t, w.Data, g.Data, "%s: tensor %s", name, tensor)
		}
	}
}

// TestTorchModel checks that pickled, sharded and safetensors checkpoints have the same digest.
func TestTorchModel(t *testing.T) {
	read := func(name string) []byte {
		data, err := os.ReadFile(filepath.Join(torchDir, name))
		require.NoError(t, err)
		return data
	}

	config := []byte(tinyConfig)
	want, err := OpenModelFS(toFS(map[string][]byte{
		"config.json": config, "model.safetensors": read("state.safetensors"),
	}), "memory")
	sum := digest(t, want, err)

	index := `{"weight_map": {`
	for _, name := range append(want.Names(), "lm_head.weight") {
		index += `"` + name + `": "pytorch_model-00001-of-00001.bin", `
	}

	index = strings.TrimSuffix(index, ", ") + "}}"
	for form, files := range map[string]map[string][]byte{
		"one file": {"pytorch_model.bin": read("state.bin")},
		"shards": {
			"pytorch_model.bin.index.json":     []byte(index),
			"pytorch_model-00001-of-00001.bin": read("state.bin"),
		},
	} {
		files["config.json"] = config
		inMemory, err := OpenModelFS(toFS(files), "memory")
		assert.Equalf(t, sum, digest(t, inMemory, err), "%s: the digest is not that of model.safetensors", form)

		onDisk, err := OpenModel(write(t, files))
		assert.Equalf(t, sum, digest(t, onDisk, err), "%s: the digest on disk is not that of model.safetensors", form)
		assert.Falsef(t, onDisk.Has("lm_head.weight"), "%s: the tied output projection is a tensor of its own", form)
		assert.NoError(t, onDisk.Close())
	}
}

func TestTorchFileRefuses(t *testing.T) {
	for name, want := range map[string]string{
		"evil.bin":   `the pickle references "posix.system"; only tensors and dictionaries of tensors are supported`,
		"nested.bin": `"state_dict" is a dictionary, want a tensor`,
	} {
		_, err := Open(filepath.Join(torchDir, name))
		require.ErrorContains(t, err, want, name)
		assert.ErrorContains(t, err, name)
	}

	// Archives that PyTorch would not write.
	storage := "X\x07\x00\x00\x00storagectorch\nFloatStorage\nX\x01\x00\x00\x000X\x03\x00\x00\x00cpu"
	tensor := func(numel, offset, size, stride string) string {
		return "\x80\x02}X\x01\x00\x00\x00actorch._utils\n_rebuild_tensor_v2\n((" + storage + numel + "tQ" +
			offset + size + "\x85" + stride + "\x85\x89)tRs."
	}

	good := tensor("K\x02", "K\x00", "K\x02", "K\x01")
	eight := strings.Repeat("\x00", 8)
	for _, c := range []struct {
		name, pickle, data string
		method             uint16
		want               string
	}{
		{"good", good, eight, zip.Store, ""},
		{"compressed", good, eight, zip.Deflate, "is compressed, want it stored"},
		{"short storage", good, "1234", zip.Store, "is 4 bytes, want 2 elements of 4: the file is truncated"},
		{"beyond", tensor("K\x02", "K\x01", "K\x02", "K\x01"), eight, zip.Store, "exceeds its storage of 2"},
		{"far stride", tensor("K\x02", "K\x00", "K\x02", "J\xff\xff\xff\x7f"), eight, zip.Store, "exceeds its storage"},
		{"repeated", tensor("K\x02", "K\x00", "J\xff\xff\xff\x7f", "K\x00"), eight, zip.Store, "repeats elements"},
		{"negative", tensor("K\x02", "K\x00", "J\xff\xff\xff\xff", "K\x01"), eight, zip.Store,
			"invalid tensor arguments"},
		{"reduce a string", "\x80\x02X\x01\x00\x00\x00a)R.", eight, zip.Store, `calls "a" with a tuple of 0`},
		{"stack global", "\x80\x04\x8c\x02os\x8c\x06system\x93.", eight, zip.Store,
			`the pickle references "os.system"`},
		{"instance", "\x80\x02(ios\nsystem\n.", eight, zip.Store, "unsupported instruction 0x69"},
		{"new object", "\x80\x02ccollections\nOrderedDict\n)\x81.", eight, zip.Store, "instruction 0x81"},
		{"state of a tensor", good[:len(good)-2] + "}b.", eight, zip.Store, "sets the state of a tensor"},
		{"many values", "\x80\x02" + strings.Repeat("}", maxInstructions) + ".", eight, zip.Store,
			"more than 1048576 instructions"},
		{"no end", "\x80\x02}", eight, zip.Store, "pickle ends in the middle"},
		{"empty stack", "\x80\x02.", eight, zip.Store, "takes 1 values from a stack of 0"},
		{"a list", "\x80\x02].", eight, zip.Store, "holds a list, want a dictionary of tensors"},
		{"python 2", "\x80\x01}.", eight, zip.Store, "protocol 1, want 2 to 5"},
	} {
		_, err := parseWeights(c.name, archive(t, c.pickle, c.data, c.method))
		if c.want == "" {
			assert.NoError(t, err, c.name)
		}
		if c.want != "" {
			assert.ErrorContains(t, err, c.want, c.name)
		}
	}
}

// TestLegacyFile checks that truncated or inconsistent pre-1.6 files are rejected.
func TestLegacyFile(t *testing.T) {
	data, err := os.ReadFile(filepath.Join(torchDir, "legacy.bin"))
	require.NoError(t, err)
	for n := len(legacyMagic); n < len(data); n++ {
		_, err := parseWeights("cut.bin", data[:n])
		require.Errorf(t, err, "the first %d of %d bytes: no error", n, len(data))
	}

	for _, c := range []struct{ from, to, want string }{
		{"\x80\x02M\xe9\x03.", "\x80\x02M\xea\x03.", "has the protocol version 1002, want 1001"},
		{"little_endianq\x02\x88", "little_endianq\x02\x89", "big-endian files are not supported"},
		{"\x14\x00\x00\x00\x00\x00\x00\x00", "\x15\x00\x00\x00\x00\x00\x00\x00",
			"has 21 elements, want 20"},
	} {
		changed := strings.Replace(string(data), c.from, c.to, 1)
		_, err := parseWeights("changed.bin", []byte(changed))
		assert.ErrorContainsf(t, err, c.want, "%q for %q", c.to, c.from)
	}
}

func TestLegacyPickleIsBounded(t *testing.T) {
	const binUnicode = 'X'
	data := append(bytes.Clone(legacyMagic), binUnicode)
	data = binary.LittleEndian.AppendUint32(data, maxPickle)
	data = append(data, make([]byte, maxPickle)...)

	_, err := parseWeights("large.bin", data)
	assert.ErrorContains(t, err, "pickle has more than 67108864 bytes")
}

// archive returns a zip archive of a pickle and a storage named 0.
func archive(t testing.TB, pickle, data string, method uint16) []byte {
	t.Helper()
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for _, f := range []struct {
		name, data string
		method     uint16
	}{{"m/data.pkl", pickle, zip.Store}, {"m/data/0", data, method}} {
		out, err := w.CreateHeader(&zip.FileHeader{Name: f.name, Method: f.method})
		if err == nil {
			_, err = out.Write([]byte(f.data))
		}
		require.NoError(t, err)
	}

	require.NoError(t, w.Close())
	return b.Bytes()
}

// FuzzTorchFile checks that any file yields an error or readable tensors.
func FuzzTorchFile(f *testing.F) {
	for _, name := range []string{"state.bin", "protocol4.bin", "evil.bin", "nested.bin", "legacy.bin"} {
		data, err := os.ReadFile(filepath.Join(torchDir, name))
		require.NoError(f, err)
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if !bytes.HasPrefix(data, legacyMagic) {
			data = append(slices.Clone(zipMagic), data[min(len(data), 4):]...)
		}
		file, err := parseWeights("fuzz", data)
		if err != nil {
			return
		}
		readAll(t, file, len(data))
	})
}

// FuzzPickle checks that any pickle in a valid archive yields an error or readable tensors.
func FuzzPickle(f *testing.F) {
	for _, name := range []string{"state.bin", "protocol4.bin", "evil.bin", "nested.bin"} {
		r, err := zip.OpenReader(filepath.Join(torchDir, name))
		require.NoError(f, err)
		for _, z := range r.File {
			if strings.HasSuffix(z.Name, "data.pkl") {
				data, err := readZip(z, maxPickle)
				require.NoError(f, err)
				f.Add(data)
			}
		}
		r.Close()
	}
	f.Fuzz(func(t *testing.T, pickle []byte) {
		data := archive(t, string(pickle), strings.Repeat("01234567", 30), zip.Store)
		if file, err := parseWeights("fuzz", data); err == nil {
			readAll(t, file, len(data))
		}
	})
}

// readAll reads all tensors, none of which may be larger than the file.
func readAll(t *testing.T, f *File, size int) {
	for _, name := range f.Names() {
		tensor, err := f.Tensor(name)
		require.NoError(t, err)
		want, err := byteSize(tensor.DType, tensor.Shape)
		require.NoErrorf(t, err, "tensor %s", name)
		require.Equalf(t, want, uint64(len(tensor.Data)), "tensor %s", name)
		require.LessOrEqualf(t, len(tensor.Data), size, "tensor %s", name)
	}
}

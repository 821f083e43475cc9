package checkpoint

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// encode returns the bytes that Write writes.
func encode(tensors []Tensor, metadata map[string]string) ([]byte, error) {
	header, sorted, err := encodeHeader(tensors, metadata)
	if err != nil {
		return nil, err
	}
	out := bytes.NewBuffer(header)
	for _, t := range sorted {
		out.Write(t.Data)
	}
	return out.Bytes(), nil
}

// raw returns a safetensors file with the given header and size bytes of
// tensor area.
func raw(header string, size int) []byte {
	out := binary.LittleEndian.AppendUint64(nil, uint64(len(header)))
	out = append(out, header...)
	return append(out, make([]byte, size)...)
}

func TestParseRefuses(t *testing.T) {
	one := `{"a":{"dtype":"F32","shape":[2],"data_offsets":[0,8]}}`
	long := raw(one, 8)
	binary.LittleEndian.PutUint64(long, maxHeader+1)

	for _, c := range []struct {
		name string
		data []byte
		want string
	}{
		{"empty", nil, "file is 0 bytes, want at least the 8"},
		{"truncated length", raw(one, 8)[:4], "the file is truncated"},
		{"html", []byte("<!DOCTYPE html><html>"), "not a safetensors file"},
		{"header too long", long, "header length 100000001 exceeds the limit of 100000000"},
		{"truncated header", raw(one, 8)[:40], "the file is truncated"},
		{"not an object", raw(`["a"]`, 0), "header does not start with '{'"},
		{"empty header", raw(``, 0), "header does not start with '{'"},
		{"not UTF-8", raw("{\"\xff\":1}", 0), "header is not UTF-8"},
		{"half an object", raw(`{"a":{"dtype":"F32"`, 0), "unexpected end of JSON input"},
		{"text after", raw(one+"x", 8), "after the closing brace"},
		{"object after", raw(one+"{}", 8), "after the closing brace"},
		{"truncated data", raw(one, 7),
			"tensor a: data_offsets [0 8] end beyond the file's 7 bytes of tensors: the file is truncated"},
		{"data after", raw(one, 9), "1 bytes belong to no tensor"},
		{"duplicate tensor", raw(`{"a":{"dtype":"U8","shape":[1],"data_offsets":[0,1]},`+
			`"a":{"dtype":"U8","shape":[1],"data_offsets":[0,1]}}`, 1), `"a" appears twice`},
		{"duplicate field", raw(`{"a":{"dtype":"U8","dtype":"U8","shape":[1],"data_offsets":[0,1]}}`, 1),
			`tensor a: "dtype" appears twice`},
		{"overlap", raw(`{"a":{"dtype":"U8","shape":[2],"data_offsets":[0,2]},`+
			`"b":{"dtype":"U8","shape":[2],"data_offsets":[1,3]}}`, 3),
			"tensor b: data_offsets [1 3] overlap the tensor before, which ends at 2"},
		{"same bytes", raw(`{"a":{"dtype":"U8","shape":[2],"data_offsets":[0,2]},`+
			`"b":{"dtype":"U8","shape":[2],"data_offsets":[0,2]}}`, 2), "tensor b: data_offsets [0 2] overlap"},
		{"gap", raw(`{"a":{"dtype":"U8","shape":[1],"data_offsets":[1,2]}}`, 2),
			"tensor a: data_offsets [1 2] leave a gap after 0"},
		{"backwards", raw(`{"a":{"dtype":"U8","shape":[0],"data_offsets":[1,0]}}`, 1), "run backwards"},
		{"mis-shaped", raw(`{"a":{"dtype":"F32","shape":[3],"data_offsets":[0,8]}}`, 8),
			"tensor a: data_offsets [0 8] hold 8 bytes, want 12 for F32 [3]"},
		{"overflow", raw(`{"a":{"dtype":"F32","shape":[4294967296,4294967296],"data_offsets":[0,0]}}`, 0), "overflows"},
		{"overflow in bits", raw(`{"a":{"dtype":"U64","shape":[1152921504606846976],"data_offsets":[0,0]}}`, 0),
			"overflows"},
		{"negative dimension", raw(`{"a":{"dtype":"F32","shape":[-1],"data_offsets":[0,0]}}`, 0),
			"found -1, want an integer"},
		{"fractional dimension", raw(`{"a":{"dtype":"F32","shape":[1.5],"data_offsets":[0,0]}}`, 0),
			"found 1.5, want an integer"},
		{"huge offset", raw(`{"a":{"dtype":"F32","shape":[1],"data_offsets":[0,18446744073709551615]}}`, 4),
			"found 18446744073709551615, want an integer"},
		{"half a byte", raw(`{"a":{"dtype":"F4","shape":[1],"data_offsets":[0,1]}}`, 1), "not a whole number of bytes"},
		{"three offsets", raw(`{"a":{"dtype":"F32","shape":[1],"data_offsets":[0,4,4]}}`, 4),
			"data_offsets has 3 elements, want 2"},
		{"unknown dtype", raw(`{"a":{"dtype":"F31","shape":[1],"data_offsets":[0,4]}}`, 4),
			`tensor a: unknown dtype "F31"`},
		{"missing shape", raw(`{"a":{"dtype":"F32","data_offsets":[0,4]}}`, 4),
			"want the fields dtype, shape and data_offsets"},
		{"other case of a field", raw(`{"a":{"dtype":"F32","SHAPE":[1],"data_offsets":[0,4]}}`, 4),
			"want the fields dtype, shape and data_offsets"},
		{"metadata not strings", raw(`{"__metadata__":{"n":1}}`, 0), `metadata "n" is not a string`},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := Parse("x.safetensors", c.data)
			require.ErrorContains(t, err, c.want)
			assert.Truef(t, strings.HasPrefix(err.Error(), "read x.safetensors: "), "error %v", err)
		})
	}
}

func TestParseAccepts(t *testing.T) {
	f, err := Parse("x", raw(`{"b":{"data_offsets":[0,0],"shape":[0,5],"dtype":"F32"},`+
		`"a":{"dtype":"BF16","shape":[],"data_offsets":[0,2],"more":[{}]},`+
		`"__metadata__":{"k":"v"}}   `, 2))
	require.NoError(t, err)
	assert.Equal(t, []string{"a", "b"}, f.Names())

	assert.Equalf(t, "v", f.Metadata()["k"], "metadata %v", f.Metadata())
	b, err := f.Tensor("b")
	require.NoError(t, err)
	assert.Equal(t, []int{0, 5}, b.Shape)
	assert.Empty(t, b.Data)

	v, err := b.Float32()
	require.NoError(t, err)
	assert.Empty(t, v)

	_, err = f.Tensor("c")
	assert.EqualError(t, err, "read x: tensor c is missing")

	f, err = Parse("empty", raw(`{}`, 0))
	require.NoError(t, err, "empty file")
	assert.Empty(t, f.Names(), "empty file")
}

func TestWriteRoundTrip(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "w.safetensors")
	big := make([]float32, 3*mapMinFloats)
	for i := range big {
		big[i] = float32(i) / 7
	}

	tensors := []Tensor{
		F32("z", []int{3, mapMinFloats}, big),
		{Name: "h", DType: "BF16", Shape: []int{3}, Data: []byte{0, 0x3f, 0x80, 0x3f, 0, 0xc0}},
		F32(`quo"te <&> é`, []int{}, []float32{1.5}),
		{Name: "i", DType: "I64", Shape: []int{1}, Data: make([]byte, 8)},
	}

	meta := map[string]string{"format": "pt", "b": "2", "a": "<1>"}
	require.NoError(t, Write(path, tensors, meta))
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	slices.Reverse(tensors)
	want, err := encode(tensors, meta)
	require.NoError(t, err)
	assert.Equal(t, want, got, "the bytes depend on the order of the tensors")

	n := binary.LittleEndian.Uint64(got)
	assert.Zerof(t, (8+n)%8, "tensor area starts at %d", 8+n)

	const header = `{"__metadata__":{"a":"<1>","b":"2","format":"pt"},` +
		`"i":{"dtype":"I64","shape":[1],"data_offsets":[0,8]},` +
		`"quo\"te <&> é":{"dtype":"F32","shape":[],"data_offsets":[8,12]},` +
		`"z":{"dtype":"F32","shape":[3,20000],`
	assert.Truef(t, strings.HasPrefix(string(got[8:]), header), "header %s", got[8:8+n])

	f, err := Open(path)
	require.NoError(t, err)
	defer f.Close()

	for _, w := range tensors {
		g, err := f.Tensor(w.Name)
		require.NoErrorf(t, err, "tensor %s differs", w.Name)
		assert.Equalf(t, w.DType, g.DType, "tensor %s differs", w.Name)
		assert.Equalf(t, w.Shape, g.Shape, "tensor %s differs", w.Name)
		assert.Equalf(t, w.Data, g.Data, "tensor %s differs", w.Name)
	}

	z, _ := f.Tensor("z")
	v, err := z.Float32()
	require.NoError(t, err, "z differs")
	assert.Equal(t, big, v, "z differs")

	h, _ := f.Tensor("h")
	v, err = h.Float32()
	require.NoError(t, err)
	assert.Equal(t, []float32{0.5, 1, -2}, v)
}

const mapMinFloats = 20_000 // three rows of these are above mapMin

func TestWriteRefuses(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.safetensors")
	for want, tensors := range map[string][]Tensor{
		`tensor name "a" is taken`:            {F32("a", nil, []float32{1}), F32("a", nil, []float32{1})},
		`tensor name "__metadata__" is taken`: {F32("__metadata__", nil, []float32{1})},
		"tensor a: 4 bytes of data, want 8":   {F32("a", []int{2}, []float32{1})},
		"is not UTF-8":                        {F32("\xff", nil, []float32{1})},
		`unknown dtype "F31"`:                 {{Name: "a", DType: "F31"}},
		"has a negative dimension":            {{Name: "a", DType: "F32", Shape: []int{-1}}},
	} {
		err := Write(path, tensors, nil)
		assert.ErrorContains(t, err, want)
	}

	left, _ := os.ReadDir(filepath.Dir(path))
	assert.Empty(t, left, "left behind")
}

// TestHalf checks every finite binary16 against arithmetic: converting is exact.
func TestHalf(t *testing.T) {
	for i := range 1 << 16 {
		h := uint16(i)
		got := float64(halfToFloat32(h))
		exp := int(h >> 10 & 31)
		frac := float64(h & 1023)
		want := math.Ldexp(1024+frac, exp-25)
		switch {
		case exp == 0:
			want = math.Ldexp(frac, -24)
		case exp == 31 && frac == 0:
			want = math.Inf(1)
		case exp == 31:
			want = math.NaN()
		}

		if h>>15 == 1 {
			want = -want
		}
		if math.IsNaN(want) {
			require.Truef(t, math.IsNaN(got), "%#04x = %v, want NaN", h, got)
		} else {
			require.Equalf(t, math.Float64bits(want), math.Float64bits(got), "%#04x = %v, want %v", h, got, want)
		}
	}
}

func TestFloat32Conversions(t *testing.T) {
	d := binary.LittleEndian.AppendUint64(nil, math.Float64bits(1e-3))
	d = binary.LittleEndian.AppendUint64(d, math.Float64bits(-1e300))
	v, err := Tensor{Name: "d", DType: "F64", Shape: []int{2}, Data: d}.Float32()
	require.NoError(t, err, "F64")
	assert.Equal(t, float32(1e-3), v[0], "F64")
	assert.Truef(t, math.IsInf(float64(v[1]), -1), "F64: %v", v)

	unaligned := append([]byte{9}, F32("", nil, []float32{1, 2}).Data...)[1:]
	v, err = Tensor{Name: "u", DType: "F32", Shape: []int{2}, Data: unaligned}.Float32()
	require.NoError(t, err, "unaligned")
	assert.Equal(t, []float32{1, 2}, v, "unaligned")

	_, err = (Tensor{Name: "i", DType: "I64", Shape: []int{1}, Data: make([]byte, 8)}).Float32()
	assert.EqualError(t, err, "tensor i: dtype I64, want F32, F16, BF16 or F64", "I64")
}

func TestOpenNamesTheFile(t *testing.T) {
	dir := t.TempDir()
	missing := filepath.Join(dir, "none.safetensors")
	_, err := Open(missing)
	assert.EqualError(t, err, fmt.Sprintf("read %s: no such file or directory", missing), "missing file")

	_, err = Open(dir)
	assert.ErrorContains(t, err, "want a regular file", "directory")
}

func FuzzParse(f *testing.F) {
	f.Add(raw(`{"__metadata__":{"k":"v"},"a":{"dtype":"F32","shape":[2],"data_offsets":[0,8]},`+
		`"b":{"dtype":"F16","shape":[2,1],"data_offsets":[8,12]}}`, 12))
	f.Add(raw(`{"a":{"dtype":"F4","shape":[2],"data_offsets":[0,1]}}`, 1))
	f.Add(raw(`{"a":{"dtype":"F32","shape":[4294967296,4294967296],"data_offsets":[0,0]}}`, 0))
	f.Add([]byte{})

	f.Fuzz(func(t *testing.T, data []byte) {
		file, err := Parse("fuzz", data)
		if err != nil {
			return
		}

		var tensors []Tensor
		for _, name := range file.Names() {
			ten, err := file.Tensor(name)
			require.NoError(t, err)
			if v, err := ten.Float32(); err == nil {
				require.Equalf(t, 8*len(ten.Data), len(v)*int(dtypes[ten.DType].bits),
					"tensor %s: %d elements from %d bytes", name, len(v), len(ten.Data))
			}

			tensors = append(tensors, ten)
		}

		// Accepted input must round-trip.
		out, err := encode(tensors, file.Metadata())
		require.NoError(t, err)
		again, err := Parse("again", out)
		require.NoError(t, err)
		for _, want := range tensors {
			got, err := again.Tensor(want.Name)
			require.NoErrorf(t, err, "tensor %s changed", want.Name)
			require.Truef(t, bytes.Equal(got.Data, want.Data), "tensor %s changed", want.Name)
			require.Truef(t, slices.Equal(got.Shape, want.Shape), "tensor %s changed", want.Name)
		}
	})
}

func TestChunksShareOneBuffer(t *testing.T) {
	want := make([]float32, 250)
	for i := range want {
		want[i] = float32(i) // bfloat16 holds these exactly.
	}

	aligned := encodeValues(want, Float32)
	for name, tensor := range map[string]Tensor{
		"aligned":    {DType: Float32, Data: aligned},
		"misaligned": {DType: Float32, Data: append([]byte{9}, aligned...)[1:]},
		"bfloat16":   {DType: BFloat16, Data: encodeValues(want, BFloat16)},
	} {
		got := make([]float32, 0, len(want))
		allocations := testing.AllocsPerRun(1, func() {
			got = got[:0]
			for values := range tensor.chunks(4) {
				got = append(got, values...)
			}
		})
		assert.Equal(t, want, got, name)
		assert.Less(t, allocations, 10.0, name)
	}
}

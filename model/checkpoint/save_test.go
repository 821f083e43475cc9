package checkpoint

import (
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestBF16(t *testing.T) {
	inf := float32(math.Inf(1))
	for _, c := range []struct{ in, want float32 }{
		{0, 0}, {1, 1}, {-2.5, -2.5}, {1 + 1.0/256, 1}, {1 + 3.0/256, 1 + 4.0/256},
		{1 + 1.0/256 + 1.0/65536, 1 + 2.0/256},
		{inf, inf}, {-inf, -inf}, {math.MaxFloat32, inf}, {math.SmallestNonzeroFloat32, 0},
	} {
		got, err := BF16("x", []int{1}, []float32{c.in}).Float32()
		require.NoError(t, err)
		assert.Equalf(t, c.want, got[0], "%v", c.in)
	}

	got, err := BF16("x", []int{1}, []float32{float32(math.NaN())}).Float32()
	require.NoError(t, err)
	assert.Truef(t, math.IsNaN(float64(got[0])), "NaN rounds to %v", got[0])
}

func TestWriteModel(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "model")
	data := []float32{1, 2, 3, 4, 5, 6}
	tensors := []Tensor{F32("w", []int{2, 3}, data), BF16("v", []int{6}, data)}
	tokenizer := map[string][]byte{"tokenizer_config.json": []byte("{}")}
	for range 2 { // The second write overwrites the first.
		require.NoError(t, WriteModel(dir, []byte(`{"model_type":"t5"}`), tensors, tokenizer))
	}

	m, err := OpenModel(dir)
	require.NoError(t, err)
	defer m.Close()

	for name, shape := range map[string][]int{"w": {2, 3}, "v": {6}} {
		got, err := m.Float32(name, shape...)
		require.NoError(t, err, name)
		assert.Equal(t, data, got, name)
	}

	extra, err := os.ReadFile(filepath.Join(dir, "tokenizer_config.json"))
	require.NoError(t, err)
	assert.Equal(t, "{}", string(extra))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "file"), nil, 0o666))
	assert.Error(t, WriteModel(filepath.Join(dir, "file"), nil, nil, nil), "a model was written into a file")
}

package modeltest

import (
	"encoding/hex"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/t5"
)

// digest pins the model that other tests depend on.
const digest = "78ed97e3a0c6adbd268460d02ece4ab084c1033fc802361a41008d41b16f25e2"

// TestDir checks that the model is consistent and bitwise identical on every platform.
func TestDir(t *testing.T) {
	dir := Dir(t)
	m, err := checkpoint.OpenModel(dir)
	require.NoError(t, err)
	defer m.Close()
	sum, err := model.Digest(m)
	require.NoError(t, err)
	assert.Equal(t, digest, hex.EncodeToString(sum[:]), "the model's digest")

	c, err := t5.ParseConfig(m.Config())
	require.NoError(t, err)
	assert.NoError(t, nn.Check(c, m))
	assert.Equal(t, DModel, c.DModel)
	assert.Equal(t, VocabSize, c.VocabSize)
	assert.False(t, m.Has("lm_head.weight"))

	tok, err := tokenizer.Open(dir)
	require.NoError(t, err)
	assert.Equal(t, VocabSize, tok.VocabSize())
}

func BenchmarkTensors(b *testing.B) {
	for b.Loop() {
		tensors(config())
	}
}

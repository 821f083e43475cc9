package modeltest

import (
	"encoding/hex"
	"testing"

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
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	sum, err := model.Digest(m)
	if err != nil {
		t.Fatal(err)
	}
	if got := hex.EncodeToString(sum[:]); got != digest {
		t.Errorf("the model's digest is %s, want %s", got, digest)
	}
	c, err := t5.ParseConfig(m.Config())
	if err != nil {
		t.Fatal(err)
	}
	if err := nn.Check(c, m); err != nil {
		t.Error(err)
	}
	if c.DModel != DModel || c.VocabSize != VocabSize || m.Has("lm_head.weight") {
		t.Errorf("d_model %d, vocabulary %d, tied %v; want %d, %d and tied",
			c.DModel, c.VocabSize, !m.Has("lm_head.weight"), DModel, VocabSize)
	}
	tok, err := tokenizer.Open(dir)
	if err != nil || tok.VocabSize() != VocabSize {
		t.Errorf("tokenizer %v (%v), want one of %d ids", tok, err, VocabSize)
	}
}

func BenchmarkTensors(b *testing.B) {
	for b.Loop() {
		tensors(config())
	}
}

package model

import (
	"math"
	"strings"
	"testing"

	"github.com/dptune/dpt/internal/testutil"
)

// TestOpenRandom: T5-Small's shape computes, and an untrained model's loss is roughly that of a
// guess.
func TestOpenRandom(t *testing.T) {
	testutil.Extended(t)
	b, err := OpenRandom("t5-small", 1, Options{Device: CPU, Threads: 2})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	pairs := []Pair{{Source: []int32{5, 9, 1}, Target: []int32{7, 1}}}
	res, grad, err := b.LossGrad(soft(randomPrompt(3, b.Dim())), pairs)
	if err != nil {
		t.Fatal(err)
	}
	var norm float64
	for _, g := range grad {
		norm += float64(g) * float64(g)
	}
	if guess := math.Log(float64(b.VocabSize())); !(math.Abs(res.Loss/2-guess) < 3) || norm == 0 {
		t.Errorf("mean token loss %v and gradient norm %v, want a loss near %v", res.Loss/2, math.Sqrt(norm), guess)
	}
	if _, err := OpenRandom("t5-11b", 1, Options{}); err == nil || !strings.Contains(err.Error(), "t5-small") {
		t.Errorf("t5-11b: %v", err)
	}
}

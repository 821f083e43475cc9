package objective

import (
	"fmt"

	"github.com/dptune/dpt/dataset"
)

// generator implements [Generate].
type generator struct{ Encoder }

func (g generator) Target(e dataset.Example) Tokens { return g.Output(e.Target, g.MaxTarget) }

func (g generator) ParseTarget(text string) (Tokens, error) { return g.Output(text, g.MaxTarget), nil }

func (generator) CheckLabels() error { return nil }

func (g generator) Request() ([][]int32, int) { return nil, g.MaxTarget }

func (g generator) Predict(output []int32, _ []float64) Prediction {
	return Prediction{Text: g.Decode(output)}
}

func (g generator) CheckOutput(output []int32, vocabulary int) error {
	if len(output) > g.MaxTarget {
		return fmt.Errorf("an output of %d tokens, want at most %d", len(output), g.MaxTarget)
	}
	for _, id := range output {
		if id < 0 || int(id) >= vocabulary {
			return fmt.Errorf("the token id %d, want 0 to %d", id, vocabulary-1)
		}
	}
	return nil
}

func (g generator) Decode(output []int32) string { return g.Tokenizer.Decode(output) }

func (generator) LossTerms(target []int32) int { return len(target) }

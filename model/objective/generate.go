package objective

import (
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

func (g generator) Limits() Limits { return Limits{MaxTokens: g.MaxTarget} }

func (g generator) Decode(output []int32) string { return g.Tokenizer.Decode(output) }

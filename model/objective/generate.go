package objective

import (
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
)

// generator implements [Generate].
type generator struct{ Encoder }

func (g generator) Target(e dataset.Example) Tokens { return g.Output(e.Target, g.MaxTarget) }

func (g generator) Training(e dataset.Example) (source, target []int32) {
	if e.Messages == nil {
		return g.Source(e).IDs, g.Target(e).IDs
	}
	c := tokenizer.EncodeConversation(g.Tokenizer, withReply(e), g.MaxSource, g.MaxTarget)
	for i, reply := range c.Replies[1:] {
		previous := c.Replies[i]
		for j := previous.End; j < reply.Start; j++ { // Mask the tokens between two replies.
			c.IDs[j] = ^c.IDs[j]
		}
	}
	start := c.Replies[0].Start
	return c.IDs[:start:start], c.IDs[start:]
}

func (g generator) ParseTarget(text string) (Tokens, error) { return g.Output(text, g.MaxTarget), nil }

func (generator) CheckLabels() error { return nil }

func (g generator) Request() ([][]int32, int) { return nil, g.MaxTarget }

func (g generator) Predict(output []int32, _ []float64) Prediction {
	return Prediction{Text: g.Decode(output)}
}

func (g generator) Limits() Limits { return Limits{MaxTokens: g.MaxTarget} }

func (g generator) Decode(output []int32) string { return g.Tokenizer.Decode(output) }

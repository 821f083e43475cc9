package objective

import (
	"cmp"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
)

// generator implements [Generate].
type generator struct{ Encoder }

func (g generator) Target(e dataset.Example) Tokens {
	if !tokenizer.DecoderOnly(g.Tokenizer) {
		return g.Output(e.Target, g.MaxTarget)
	}
	c, reply := exchangeOf(e)
	ids, removed, err := tokenizer.EncodeReply(g.Tokenizer, c, reply, g.MaxSource, g.MaxTarget)
	target := g.tokens(e.Target, ids, removed)
	target.Err = err
	return target
}

func (g generator) Training(e dataset.Example) (source, target []int32) {
	if !tokenizer.DecoderOnly(g.Tokenizer) {
		return g.Source(e).IDs, g.Target(e).IDs
	}
	c, reply := exchangeOf(e)
	exchange, _ := tokenizer.EncodeExchange(g.Tokenizer, c, reply, g.MaxSource, g.MaxTarget) // It has passed Check.
	return exchange.Source, exchange.Target
}

// AtLimit reports whether an output ends because it has reached the maximum target length, and not because
// the model ended it.
func AtLimit(o Objective, output []int32) bool {
	_, maxNew := o.Request()
	return maxNew > 0 && len(output) == maxNew // The output lacks the end-of-sequence token.
}

// exchangeOf returns the conversation of an example and its reply, which is empty if it is unlabeled.
func exchangeOf(e dataset.Example) (tokenizer.Conversation, tokenizer.Message) {
	c, reply := e.Exchange()
	return c, *cmp.Or(reply, &tokenizer.Message{Role: tokenizer.Assistant})
}

func (g generator) ParseTarget(text string) (Tokens, error) {
	target := g.Output(text, g.MaxTarget)
	return target, target.Err
}

func (generator) CheckLabels() error { return nil }

func (g generator) Request() ([][]int32, int) { return nil, g.MaxTarget }

func (g generator) Predict(output []int32, _ []float64) Prediction {
	return Prediction{Text: g.Decode(output)}
}

func (g generator) Limits() Limits { return Limits{MaxTokens: g.MaxTarget} }

func (g generator) Decode(output []int32) string { return g.Tokenizer.Decode(output) }

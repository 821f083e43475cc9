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
	exchange, err := g.exchange(e)
	target := g.tokens(e.Target, exchange.Reply, exchange.Removed)
	target.Err = err
	return target
}

func (g generator) Training(e dataset.Example) (source, target []int32) {
	if !tokenizer.DecoderOnly(g.Tokenizer) {
		return g.Source(e).IDs, g.Target(e).IDs
	}
	exchange, _ := g.exchange(e) // The example has passed Check.
	return exchange.Source, exchange.Target
}

func (g generator) exchange(e dataset.Example) (tokenizer.Exchange, error) {
	c, reply := e.Exchange()
	reply = cmp.Or(reply, &tokenizer.Message{Role: tokenizer.Assistant})
	return tokenizer.EncodeExchange(g.Tokenizer, c, *reply, g.MaxSource, g.MaxTarget)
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

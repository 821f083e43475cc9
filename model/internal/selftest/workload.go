package selftest

import (
	"errors"
	"slices"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
)

// Passage is the text of a Workload. Rounding errors depend on the activations, so it resembles the
// news articles of ReCoRD.
const Passage = `The harbor of Westmere reopened on Tuesday, three weeks after a storm had destroyed its northern pier.
Mayor Alice Romero told reporters that the repairs had cost 4.2 million dollars, about half of what the council had
feared. "We owe this to the crews who worked through the night," she said. The first ship to arrive was a ferry from
Port Ellis, with 312 passengers and a cargo of fresh fruit. Its captain, Daniel Okafor, has sailed the route since 1998.
Local fishermen are less pleased. Their union says that forty boats still have no berth, and that many families have
lost a whole month of income. It has asked the government for emergency loans, but a spokesman for the ministry
declined to comment before Friday's meeting. Scientists at Redby University warn that such storms are becoming more
frequent. Professor Mei Tanaka, who has studied the coast for twenty years, recommends a sea wall that would be two
meters higher than the old one. Opponents argue that it would spoil the view and drive away the tourists on whom most
shops and hotels depend. Residents will vote on the plan in October.`

const (
	// workloadPrompt is the length of the paper's prompt.
	workloadPrompt = 100
	// decodedTokens is the number of steps of the decoding.
	decodedTokens = 4
)

// exampleLengths has the tokens of each example. The sources span the lengths of ReCoRD's and end in
// partial tiles. The last target is too long for the decoding kernels.
var exampleLengths = []struct{ source, target int }{{421, 3}, {139, 6}, {23, 18}}

// Workload has a training step each with a prompt, per-layer prompts and LoRA, and a short decoding. An
// encoder also trains a head, and classifies instead of decoding.
type Workload struct {
	dim                   int
	pairs                 []nn.Pair
	input, perLayer, lora adapter.Weights
}

// NewWorkload returns the workload for a model, given the token IDs of [Passage].
func NewWorkload(arch nn.Architecture, weights nn.Weights, text []int32) (*Workload, error) {
	info := arch.Info()
	text = slices.DeleteFunc(slices.Clone(text), func(id int32) bool {
		return int(id) >= info.VocabSize || slices.Contains(info.EOS, id)
	})
	if len(text) == 0 {
		return nil, errors.New("the tokenizer's IDs are outside the model's vocabulary")
	}
	excerpt := func(start, length int) []int32 {
		ids := make([]int32, length)
		for i := range ids {
			ids[i] = text[(start+i)%len(text)]
		}
		return ids
	}

	embeddings, err := arch.Embeddings(weights)
	if err != nil {
		return nil, err
	}
	w := &Workload{dim: info.Dim}
	for _, id := range excerpt(len(text)/2, workloadPrompt) {
		w.input.Prompt = append(w.input.Prompt, embeddings[int(id)*info.Dim:][:info.Dim]...)
	}
	if !info.Generates {
		w.input, err = withHead(w.input, info.Base)
		if err != nil {
			return nil, err
		}
	}
	w.perLayer = withPrefix(w.input, info.Base)
	w.lora, err = withLoRA(adapter.Weights{Head: w.input.Head}, info.Base, adapter.AllLinear)
	if err != nil {
		return nil, err
	}

	for i, length := range exampleLengths {
		if info.MaxLength > 0 {
			length.source = min(length.source, info.MaxLength)
		}
		pair := nn.Pair{Source: excerpt(0, length.source), Target: excerpt(length.source, length.target)}
		if !info.Generates {
			pair.Target = []int32{int32(i % 2)} // The target of a classifier is a class index.
		}
		w.pairs = append(w.pairs, pair)
	}
	return w, nil
}

// outcome holds the results of a Workload.
type outcome struct {
	losses   []float64
	gradient []float32 // gradient has that of the prompt for each micro-batch.
	logits   []float64 // logits has those of all steps of the decoding.
	tokens   []int32   // tokens has the largest of each row of logits.
}

// run computes the workload, and stores its results in out.
func (w *Workload) run(t *Traced, out *outcome) (err error) {
	defer recoverFailure(&err)
	t.Model.ReleaseMemory() // Nothing that an earlier run has cached may replace an op.

	out.losses = make([]float64, len(w.pairs))
	microBatches := [][]nn.Pair{w.pairs[:1], w.pairs[1:]}
	losses := [][]float64{out.losses[:1], out.losses[1:]}
	grads := make([][]float32, len(microBatches))
	if err := t.Model.LossGrads(w.input, microBatches, losses, grads); err != nil {
		return err
	}
	out.gradient = slices.Concat(grads...)

	shortest := w.pairs[len(w.pairs)-1]
	if w.perLayer.Prefix != nil {
		if err := trainTwice(t.Model, w.perLayer, shortest); err != nil {
			return err
		}
	}
	if err := trainTwice(t.Model, w.lora, shortest); err != nil {
		return err
	}

	t.tracer.decoded = func(tokens []int32, logits []float64) {
		out.tokens = append(out.tokens, tokens...)
		out.logits = append(out.logits, logits...)
	}
	t.tracer.nextToken = w.pairs[0].Target[0]
	var queries []nn.Query
	for _, pair := range w.pairs[1:] {
		queries = append(queries, nn.Query{Adapter: w.input, Source: pair.Source, MaxNew: decodedTokens})
	}
	_, err = t.Model.Infer(queries)
	return err
}

package worker

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/modeltest"
	"github.com/dptune/dpt/model/tiny"
)

// A new leader with another number of workers gives the same chunk numbers to other examples.
func TestOutputsDoNotDependOnTheChunks(t *testing.T) {
	b, err := model.Load(tiny.Opener(""), model.Options{Threads: 1})
	require.NoError(t, err)
	defer b.Close()
	tr := newSeededTrainer(t, b, &coordpb.TrainSpec{
		Adapter:   []byte(`{"method": "dpt", "d_model": 192, "prompt_length": 4, "bottleneck": 2}`),
		Optimizer: []byte(`{}`),
	})

	var examples []*coordpb.Example
	for _, microBatch := range pinnedPlan(1, 0, 1).Shard {
		examples = append(examples, microBatch.Examples...)
	}

	evaluate := func(chunks int) (outputs []string) {
		for chunk := range chunks {
			part := examples[chunk*len(examples)/chunks : (chunk+1)*len(examples)/chunks]
			replies, err := tr.evaluate([]*coordpb.Evaluate{{Chunk: int32(chunk), MaxNewTokens: 3, Examples: part}})
			require.NoError(t, err)
			for _, output := range replies[0].GetEvaluation().Outputs {
				outputs = append(outputs, output.String())
			}
		}
		return outputs
	}

	want := evaluate(1)
	require.Len(t, want, len(examples))
	for _, chunks := range []int{2, 3, 4} {
		assert.Equal(t, want, evaluate(chunks), "%d chunks", chunks)
	}
}

// overflowingBackbone cannot evaluate the examples whose source begins with one token.
type overflowingBackbone struct {
	Backbone
	token int32
}

func (b overflowingBackbone) Evaluate(w adapter.Weights, pairs []model.Pair, maxNew int) (
	[][]int32, model.Result, error,
) {
	if slices.ContainsFunc(pairs, func(p model.Pair) bool { return p.Source[0] == b.token }) {
		return nil, model.Result{}, new(fault.NumericError)
	}
	return b.Backbone.Evaluate(w, pairs, maxNew)
}

func TestFailedEvaluationNamesTheExample(t *testing.T) {
	b, err := model.Load(tiny.Opener(""), model.Options{Threads: 1})
	require.NoError(t, err)
	defer b.Close()
	tr := newSeededTrainer(t, overflowingBackbone{b, 5}, &coordpb.TrainSpec{
		Adapter:   []byte(`{"method": "dpt", "d_model": 192, "prompt_length": 4, "bottleneck": 2}`),
		Optimizer: []byte(`{}`),
	})

	_, err = tr.evaluate([]*coordpb.Evaluate{{MaxNewTokens: 1, Examples: []*coordpb.Example{
		{Id: "good", Source: []int32{4, 1}, Target: []int32{4, 1}},
		{Id: "bad", Source: []int32{5, 1}, Target: []int32{4, 1}},
	}}})
	require.ErrorAs(t, err, new(*dataError))
	assert.ErrorContains(t, err, "evaluate step 0: example bad: ")
}

// uploadCounter counts how often all weights are set.
type uploadCounter struct {
	*model.Backbone
	uploads int
}

func (b *uploadCounter) SetWeights(weights []float32) {
	b.uploads++
	b.Backbone.SetWeights(weights)
}

// chunkOf returns a chunk of one example for the evaluation of a step.
func chunkOf(step int64, chunk int32) []*coordpb.Evaluate {
	example := &coordpb.Example{Source: []int32{4 + chunk, 1}, Target: []int32{4, 1}}
	return []*coordpb.Evaluate{{Step: step, Chunk: chunk, MaxNewTokens: 1, Examples: []*coordpb.Example{example}}}
}

func TestFineTuningSetsItsWeightsOncePerEvaluation(t *testing.T) {
	loaded, err := model.Open(modeltest.Dir(t), model.Options{Threads: 1})
	require.NoError(t, err)
	defer loaded.Close()
	b := &uploadCounter{Backbone: loaded}
	tr := newSeededTrainer(t, b, &coordpb.TrainSpec{
		Adapter:    fmt.Appendf(nil, `{"method": "ft", "d_model": %d}`, b.Dim()),
		Optimizer:  []byte(`{"lr": 0.01, "adam_beta1": 0.9, "adam_beta2": 0.9, "adam_epsilon": 1e-8}`),
		TotalSteps: 2,
	})

	evaluate := func(step int64) (firstLoss float64) {
		b.uploads = 0
		for chunk := range int32(3) {
			replies, err := tr.evaluate(chunkOf(step, chunk))
			require.NoError(t, err)
			firstLoss = cmp.Or(firstLoss, replies[0].GetEvaluation().Outputs[0].LossSum)
		}
		assert.Equal(t, 1, b.uploads, "step %d", step)
		return firstLoss
	}

	before := evaluate(0)
	inGroup(t, newNodes(t, 1), func(_ int, io stepIO) {
		_, err := tr.handle(t.Context(), io, planOf(4), nil)
		assert.NoError(t, err)
	})
	assert.Nil(t, tr.evaluations.list(tr.jobID), "the chunks have outlived a step")
	assert.Less(t, evaluate(1), before, "the step has trained on this example")
}

func TestWorkerKeepsOnlyTheFrozenModelForTheNextJob(t *testing.T) {
	b, err := model.Open(modeltest.Dir(t), model.Options{Threads: 1})
	require.NoError(t, err)
	defer b.Close()
	pairs := []model.Pair{{Source: []int32{4, 1}, Target: []int32{4, 1}}}
	_, before, err := b.Evaluate(adapter.Weights{}, pairs, 1)
	require.NoError(t, err)

	for range 2 {
		b.SetWeights(make([]float32, b.Weights()))
		_, _, err = b.WeightsEvaluate(pairs, 1)
		require.NoError(t, err)

		(&worker{backbone: b}).forgetJob()
		_, _, err = b.WeightsEvaluate(pairs, 1)
		require.ErrorContains(t, err, "0 weights", "the fine-tuned model has outlived its job")

		_, after, err := b.Evaluate(adapter.Weights{}, pairs, 1)
		require.NoError(t, err)
		assert.Equal(t, before, after)
	}
}

func TestEvaluationOfACorruptStateIsDiscarded(t *testing.T) {
	b, err := model.Load(tiny.Opener(""), model.Options{Threads: 1})
	require.NoError(t, err)
	defer b.Close()
	tr := newSeededTrainer(t, b, &coordpb.TrainSpec{
		Adapter:   []byte(`{"method": "dpt", "d_model": 192, "prompt_length": 4, "bottleneck": 2}`),
		Optimizer: []byte(`{}`),
	})

	_, err = tr.evaluate(chunkOf(0, 0))
	require.NoError(t, err)
	tr.state.Params[0] *= 2
	_, err = tr.evaluate(chunkOf(0, 1))
	assert.ErrorIs(t, err, errCorruptState)
	assert.Equal(t, []int32{0}, tr.evaluations.list(tr.jobID).Chunks)
}

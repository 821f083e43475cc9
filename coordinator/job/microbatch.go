package job

import (
	"cmp"
	"strings"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
)

// A job can use one worker per micro-batch, so small micro-batches are best for a cluster. But each
// one has a fixed cost, which a single worker pays many times. This file chooses the size from the
// examples and the adapter. It must never depend on the workers, because it affects the result.

const (
	// coarseMicroBatch is the largest size that is chosen.
	coarseMicroBatch = 8
	// maxSlowdown is how much longer a smaller size may make the step of a single worker.
	maxSlowdown = 1.035
	// maxGradientElements bounds the gradients of all micro-batches of a step, at 80 MB, because a
	// GPU's host downloads and sums each one. It admits eight of T5-Large's per-layer prompts or LoRA.
	// With 16, a single GPU would wait almost twice as long for its host.
	maxGradientElements = 20_000_000
	// minCommonShare is the share of an example from which a common prefix is worth larger
	// micro-batches. Longer texts can use more workers instead, and cost a single one up to 28% more.
	minCommonShare = 0.25
	// sampledExamples is the number of examples from which lengths are estimated.
	sampledExamples = 256
)

// stepCost estimates the work of a step in tokens.
type stepCost struct {
	batchSize int
	// exampleTokens is the mean length of an example, including a prompt that it does not share.
	exampleTokens float64
	// fixedTokens is the cost of a micro-batch apart from its examples.
	fixedTokens float64
	// commonTokens is the length of the prefix that the examples of a micro-batch can share.
	commonTokens float64
	// gradientElements is the length of a micro-batch's gradient.
	gradientElements int
}

func (c stepCost) microBatches(size int) int { return (c.batchSize + size - 1) / size }

// of returns the cost of a step with micro-batches of the given size.
func (c stepCost) of(size int) float64 {
	microBatches := c.microBatches(size)
	tokens := float64(c.batchSize)*c.exampleTokens + float64(microBatches)*c.fixedTokens
	if size >= nn.MinCommonPrefixExamples {
		tokens -= float64(c.batchSize-microBatches) * c.commonTokens
	}
	return tokens
}

// smallestMicroBatch returns the smallest power of two that costs little more than the coarsest
// size, and whose gradients are within the bound.
func (c stepCost) smallestMicroBatch() int {
	coarsest := min(coarseMicroBatch, c.batchSize)
	for size := 1; size < coarsest; size *= 2 {
		fits := c.microBatches(size)*c.gradientElements <= maxGradientElements
		if fits && c.of(size) <= maxSlowdown*c.of(coarsest) {
			return size
		}
	}
	return coarsest
}

// microBatch returns s.MicroBatch or, if that is zero, the size that suits the training examples.
func (t *training) microBatch(s Settings, base adapter.Base) int {
	if s.MicroBatch > 0 {
		return s.MicroBatch
	}

	sample := t.sample()
	tokens := 0
	var common []int32
	for i, pair := range sample {
		tokens += len(pair.Source) + len(pair.Target)
		if i == 0 {
			common = pair.Source
		}
		common = nn.CommonPrefix(common, pair.Source)
	}

	meanTokens := float64(tokens) / float64(len(sample))
	cost := stepCost{batchSize: s.BatchSize, exampleTokens: meanTokens, fixedTokens: gradientCost(s)}
	if t.decoderOnly { // The prompt and the common prefix run once per micro-batch.
		cost.fixedTokens += float64(s.VirtualTokens())
		cost.commonTokens = float64(len(common))
	} else {
		cost.exampleTokens += float64(s.VirtualTokens())
	}

	cost.gradientElements = t.gradientElements(s, base)
	if cost.commonTokens < minCommonShare*meanTokens {
		cost.commonTokens = 0
	}
	return cost.smallestMicroBatch()
}

// gradientElements estimates the length of the gradient that an engine returns for a micro-batch.
// For a prompt, that is the gradient of its vectors instead of its factors.
func (t *training) gradientElements(s Settings, base adapter.Base) int {
	var classes *adapter.Classes
	if t.linearHead { // Its size does not matter, but it replaces the decoder.
		classes = &adapter.Classes{Counts: []int{1, 1}, Examples: 2, FeatureScale: 1}
	}
	s.FitHead = false

	// The targets of an initial LoRA are not known yet.
	s.LoRATargets = cmp.Or(s.LoRATargets, strings.Join(base.DefaultTargets, ","))

	a, err := s.Build(base, classes, s.LR)
	if err != nil {
		return 0 // Loading reports the error when it resolves the adapter.
	}
	return cmp.Or(a.Prompts()*a.PromptLength*a.Dim, a.Size())
}

// sample returns the tokens of evenly spaced training examples. Only loading may call it, because
// it is not safe for concurrent use.
func (t *training) sample() []nn.Pair {
	if t.sampled != nil {
		return t.sampled
	}

	pairs := make([]nn.Pair, min(sampledExamples, t.size()))
	for i := range pairs {
		e := encode(t.example(i * t.size() / len(pairs)))
		pairs[i] = nn.Pair{Source: e.Source, Target: e.Target}
	}
	t.sampled = pairs
	return pairs
}

// gradientCost returns the time that a CPU needs to produce one more gradient of the adapter and to
// add it to the exact sum, in tokens. It was measured on T5-Small and MiniLM, and is lower on
// larger models.
func gradientCost(s Settings) float64 {
	switch {
	case s.LoRATargets == adapter.AllLinear:
		return 6
	case s.Method == adapter.MethodLoRA || s.PerLayer():
		return 3
	}
	return 1
}

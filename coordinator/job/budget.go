package job

import "github.com/dptune/dpt/coordinator/ids"

// totalSteps returns the length of the job: s.Steps, or s.Epochs within its limits.
func (t *training) totalSteps(s Settings, stepsPerEpoch int64) int64 {
	if s.Steps > 0 {
		return s.Steps
	}

	steps := stepsPerEpoch * int64(s.Epochs)
	if s.StepLimit > 0 {
		steps = min(steps, s.StepLimit)
		if s.TokenLimit > 0 {
			steps = min(steps, max(1, s.TokenLimit/t.tokensPerStep(s)))
		}
	}
	if s.MinSteps > 0 {
		steps = max(steps, s.MinSteps, t.stepsToReadAll(s, stepsPerEpoch))
	}
	return steps
}

// stepsToReadAll returns the step by which the job has read every training example.
func (t *training) stepsToReadAll(s Settings, stepsPerEpoch int64) int64 {
	if s.FitHead && t.linearHead {
		return 1
	}

	epochs := 1
	if t.mixture != "" { // An epoch of a mixture may have only a part of a large task.
		sizes := t.sizes()
		for i, share := range t.shares()(sizes) {
			epochs = max(epochs, (sizes[i]+share-1)/share)
		}
	}
	return int64(epochs) * stepsPerEpoch
}

// EpochsAt returns the fractional number of epochs up to a step.
func (s Spec) EpochsAt(step ids.Step) float64 {
	return float64(step) / float64(max(1, s.StepsPerEpoch))
}

// ShareRead returns the share of the training examples that the job has read by a step, from 0 to
// 1. It may be unknown for a mixture that does not sample its tasks in proportion to their sizes.
func (s Spec) ShareRead(step ids.Step) (share float64, known bool) {
	readAll := s.StopAfter > 0 && int64(step) >= s.StopAfter
	if readAll || s.FitExamples() > 0 {
		return 1, true
	}

	batch := int64(s.BatchSize)
	examples := int64(max(1, s.TrainExamples))
	epochHasAll := s.Mixture != mixEqual && s.StepsPerEpoch*batch >= examples
	return min(1, float64(int64(step)*batch)/float64(examples)), epochHasAll
}

// tokensPerStep estimates the prompt, source and target tokens of a batch from an evenly spaced
// sample of the examples.
func (t *training) tokensPerStep(s Settings) int64 {
	tokens := 0
	pairs := t.sample()
	for _, pair := range pairs {
		tokens += s.VirtualTokens() + len(pair.Source)
		if !t.linearHead { // Class indices are not tokens.
			tokens += len(pair.Target)
		}
	}
	return int64(tokens) * int64(s.BatchSize) / int64(len(pairs))
}

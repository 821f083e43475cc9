package job

// totalSteps returns the length of the job: s.Steps, or s.Epochs within the step and token limits.
func (t *training) totalSteps(s Settings, stepsPerEpoch int64) int64 {
	if s.Steps > 0 {
		return s.Steps
	}
	steps := stepsPerEpoch * int64(s.Epochs)
	if s.StepLimit <= 0 {
		return steps
	}
	if s.TokenLimit > 0 {
		steps = min(steps, max(1, s.TokenLimit/t.tokensPerStep(s)))
	}
	return min(steps, s.StepLimit)
}

// tokensPerStep estimates the prompt, source and target tokens of a batch from an evenly spaced
// sample of the examples. It cannot use t.sample, whose targets may be class indices.
func (t *training) tokensPerStep(s Settings) int64 {
	tokens := 0
	n := min(sampledExamples, t.size())
	for i := range n {
		e, o := t.example(i * t.size() / n)
		tokens += s.VirtualTokens() + len(o.Source(e).IDs)
		if target := o.Target(e); target.Text != "" { // Class indices are not tokens.
			tokens += len(target.IDs)
		}
	}
	return int64(tokens) * int64(s.BatchSize) / int64(n)
}

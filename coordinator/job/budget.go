package job

import "github.com/dptune/dpt/dataset/tokenizer"

// totalSteps returns the length of the job: s.Steps, or s.Epochs within the step and token limits.
func (t *training) totalSteps(s Settings, tok tokenizer.Tokenizer, stepsPerEpoch int64) int64 {
	if s.Steps > 0 {
		return s.Steps
	}
	steps := stepsPerEpoch * int64(s.Epochs)
	if s.StepLimit <= 0 {
		return steps
	}
	if s.TokenLimit > 0 {
		steps = min(steps, max(1, s.TokenLimit/t.tokensPerStep(s, tok)))
	}
	return min(steps, s.StepLimit)
}

// tokensPerStep estimates the prompt, source and target tokens of a batch from an evenly spaced
// sample of the examples.
func (t *training) tokensPerStep(s Settings, tok tokenizer.Tokenizer) int64 {
	tokens, n := 0, min(256, t.size())
	for i := range n {
		e := t.example(i * t.size() / n)
		tokens += s.PromptLength + min(len(tok.Encode(e.Source))+1, s.MaxSourceLength)
		if !t.linearHead {
			tokens += min(len(tok.Encode(e.Target))+1, s.MaxTargetLength)
		}
	}
	return int64(tokens) * int64(s.BatchSize) / int64(n)
}

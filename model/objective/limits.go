package objective

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/model/adapter"
)

// Limits describes the outputs that an evaluation can have. It is plain data, so that a process
// without the task and the tokenizer can check them.
type Limits struct {
	MaxTokens int       // MaxTokens limits generated text.
	Choices   [][]int32 // Choices holds the sequences to score, each with an end-of-sequence token.
	Classes   int       // Classes is positive if the outputs are class indices.

	MultiLabel bool
}

// CheckOutput reports an output that a model with the given vocabulary size could not produce. The
// output consists of the generated tokens or the best choice, without the end-of-sequence token, or
// of the predicted classes.
func (l Limits) CheckOutput(output []int32, vocabulary int) error {
	switch {
	case l.Classes > 0:
		return (&adapter.HeadConfig{Classes: l.Classes, MultiLabel: l.MultiLabel}).CheckClasses(output)
	case choiceOf(l.Choices, output) >= 0:
		return nil
	case len(output) > l.MaxTokens:
		return fmt.Errorf("an output of %d tokens, want at most %d", len(output), l.MaxTokens)
	}

	for _, id := range output {
		if id < 0 || int(id) >= vocabulary {
			return fmt.Errorf("the token id %d, want 0 to %d", id, vocabulary-1)
		}
	}
	return nil
}

// LossTerms returns the number of terms in the summed loss of a target.
func (l Limits) LossTerms(target []int32) int {
	if l.Classes > 0 {
		return 1
	}
	return len(target)
}

// choiceOf returns the index of the choice that is output plus an end-of-sequence token, or -1.
func choiceOf(choices [][]int32, output []int32) int {
	return slices.IndexFunc(choices, func(c []int32) bool { return len(c) > 0 && slices.Equal(c[:len(c)-1], output) })
}

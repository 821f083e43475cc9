package coordpb

import "slices"

// ChoiceTokens returns the tokens of each choice.
func (e *Example) ChoiceTokens() (tokens [][]int32) {
	for _, c := range e.Choices {
		tokens = append(tokens, c.Tokens)
	}
	return tokens
}

// ChoiceIndex returns the index of the choice that consists of output and an end-of-sequence token,
// or -1.
func ChoiceIndex(choices []*Choice, output []int32) int {
	return slices.IndexFunc(choices, func(c *Choice) bool {
		return len(c.Tokens) == len(output)+1 && slices.Equal(c.Tokens[:len(output)], output)
	})
}

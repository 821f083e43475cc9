package coordpb

// ChoiceTokens returns the tokens of each choice.
func (e *Example) ChoiceTokens() (tokens [][]int32) {
	for _, c := range e.Choices {
		tokens = append(tokens, c.Tokens)
	}
	return tokens
}

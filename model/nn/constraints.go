package nn

import (
	"cmp"
	"slices"

	"github.com/dptune/dpt/internal/setting"
)

// Constraints change the scores of the next token, like the logits processors of the same names in
// Transformers. A nil field has no effect.
//
// As in Transformers, they see the decoder's whole input: the start token of an encoder-decoder or
// the source of a decoder-only model, followed by the output so far.
type Constraints struct {
	// MinLength forbids the end-of-sequence tokens while that input is shorter.
	MinLength *int `json:"min_length"`
	// MinNewTokens replaces MinLength, and counts only the output.
	MinNewTokens *int `json:"min_new_tokens"`
	// NoRepeatNGramSize forbids each token that would complete an n-gram of that input again.
	NoRepeatNGramSize *int `json:"no_repeat_ngram_size"`
	// RepetitionPenalty divides the positive scores of that input's tokens, and multiplies the
	// negative ones (Keskar et al., 2019, section 4.1).
	RepetitionPenalty *float64 `json:"repetition_penalty"`
}

// valueOr returns *p, or the default if p is nil.
func valueOr[T any](p *T, otherwise T) T {
	if p == nil {
		return otherwise
	}
	return *p
}

// Check reports the first invalid constraint, using its name in Transformers.
func (c Constraints) Check() error {
	notNegative := func(name setting.Name, value *int) error {
		if valueOr(value, 0) < 0 {
			return setting.Errorf("%s is %d, want 0 or more", name, *value)
		}
		return nil
	}

	if penalty := c.penalty(); !finite(penalty) || penalty <= 0 {
		return setting.Errorf("%s is %v, want more than 0", setting.Name("repetition_penalty"), penalty)
	}
	return cmp.Or(
		notNegative("min_length", c.MinLength),
		notNegative("min_new_tokens", c.MinNewTokens),
		notNegative("no_repeat_ngram_size", c.NoRepeatNGramSize))
}

// Or returns c with the defaults in place of its nil fields. The two minimum lengths count as one
// setting, because a default MinNewTokens would otherwise override a chosen MinLength.
func (c Constraints) Or(defaults Constraints) Constraints {
	if c.MinLength == nil && c.MinNewTokens == nil {
		c.MinLength = defaults.MinLength
		c.MinNewTokens = defaults.MinNewTokens
	}
	c.NoRepeatNGramSize = cmp.Or(c.NoRepeatNGramSize, defaults.NoRepeatNGramSize)
	c.RepetitionPenalty = cmp.Or(c.RepetitionPenalty, defaults.RepetitionPenalty)
	return c
}

// active reports whether the constraints can change a score.
func (c Constraints) active() bool {
	return c.minOutput(0) > 0 || valueOr(c.NoRepeatNGramSize, 0) > 0 || c.penalty() != 1
}

// minOutput returns the least number of output tokens after a context of the given length.
func (c Constraints) minOutput(context int) int {
	return valueOr(c.MinNewTokens, valueOr(c.MinLength, 0)-context)
}

// affected returns the tokens that may not follow the context and the output, and the other tokens whose
// scores are penalized.
func (c Constraints) affected(context, output, eos []int32) (forbidden, penalized []int32) {
	if !c.active() {
		return nil, nil
	}
	input := slices.Concat(context, output)

	if n := valueOr(c.NoRepeatNGramSize, 0); n > 0 && n <= len(input) {
		ending := input[len(input)-(n-1):]
		for last := n - 1; last < len(input); last++ {
			if slices.Equal(input[last-(n-1):last], ending) {
				forbidden = append(forbidden, input[last])
			}
		}
	}
	if len(output) < c.minOutput(len(context)) {
		forbidden = append(forbidden, eos...)
	}
	slices.Sort(forbidden)
	forbidden = slices.Compact(forbidden)

	if c.penalty() != 1 {
		slices.Sort(input)
		penalized = slices.DeleteFunc(slices.Compact(input), func(id int32) bool {
			_, isForbidden := slices.BinarySearch(forbidden, id)
			return isForbidden
		})
	}
	return forbidden, penalized
}

func (c Constraints) penalty() float64 { return valueOr(c.RepetitionPenalty, 1) }

// penalize applies the repetition penalty to a score. The conversion keeps the compiler from fusing the
// product with a later sum, which it does only on some CPUs.
func (c Constraints) penalize(score float64) float64 {
	if score < 0 {
		return float64(score * c.penalty())
	}
	return score / c.penalty()
}

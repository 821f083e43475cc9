package resolver

import (
	"fmt"
	"slices"
)

// Origin records the value of a setting and where it came from. If a Request can choose the
// setting, choosing this value gives the same job.
type Origin struct {
	Name   string // Name is the setting's name in kebab case, such as "batch-size".
	Value  string // Value is empty or "0" if the setting does not apply.
	Source string // Source is FromUser, FromInitialAdapter, FromDefault, or the recipe's rule.
}

// These are the values of Origin.Source other than the rules of a recipe.
const (
	FromUser           = "chosen"
	FromInitialAdapter = "the initial adapter"
	FromDefault        = "default"
)

// candidate is a possible value of a setting. The zero candidate does not apply.
type candidate[T any] struct {
	value  T
	source string
}

func (c candidate[T]) applies() bool { return c.source != "" }

// because returns a candidate that always applies.
func because[T any](value T, source string) candidate[T] { return candidate[T]{value, source} }

// when returns c if the condition holds, and otherwise a candidate that does not apply.
func when[T any](condition bool, c candidate[T]) candidate[T] {
	if !condition {
		return candidate[T]{}
	}
	return c
}

// chosen returns the user's choice, which applies unless it is zero.
func chosen[T comparable](value T) candidate[T] {
	var zero T
	return when(value != zero, because(value, FromUser))
}

// chosenOptional returns the user's choice for a setting whose zero value is a valid choice.
func chosenOptional[T any](value *T) candidate[T] {
	if value == nil {
		return candidate[T]{}
	}
	return because(*value, FromUser)
}

// firstThatApplies returns the first candidate that applies, or else the zero value as the default.
func firstThatApplies[T any](candidates []candidate[T]) candidate[T] {
	for _, c := range candidates {
		if c.applies() {
			return c
		}
	}
	return candidate[T]{source: FromDefault}
}

// pick returns the value of the first candidate that applies, and records its origin.
func pick[T any](r *resolver, name string, candidates ...candidate[T]) T {
	winner := firstThatApplies(candidates)
	r.Origins = append(r.Origins, Origin{Name: name, Value: fmt.Sprint(winner.value), Source: winner.source})
	return winner.value
}

// reportAs replaces the value in the origin of a setting that has been picked.
func (r *resolver) reportAs(name, value string) {
	index := slices.IndexFunc(r.Origins, func(origin Origin) bool { return origin.Name == name })
	r.Origins[index].Value = value
}

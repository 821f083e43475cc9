package nn

import (
	"cmp"
	"slices"
)

const (
	// fewChoices is the number up to which scoring choices in full is cheaper than another round.
	fewChoices = 4
	// rankingSlack allows for rounding, by which a choice's loss could be below that of its prefix.
	rankingSlack = 0.1
)

// ranking finds the choice with the smallest loss by branch and bound. A choice's loss is at least that
// of its prefix, so each round scores twice as many tokens of only the choices that can still win.
type ranking struct {
	sequence *Sequence
	choices  [][]int32
	latest   []int // for each choice, the index among the sequence's targets of its longest prefix
	depth    int   // the tokens that the last round scored
	all      bool  // whether the first round scores all choices in full
}

// newRanking makes the sequence score p.Target first, and then search p.Choices.
func newRanking(s *Sequence, p Pair, all bool) *ranking {
	r := &ranking{sequence: s, choices: p.Choices, latest: make([]int, len(p.Choices)), depth: 1, all: all}
	s.Query.Targets = nil

	// The true choice is the best guess, and its loss is needed anyway.
	known := slices.IndexFunc(p.Choices, func(c []int32) bool { return slices.Equal(c, p.Target) })
	if known < 0 && len(p.Target) > 0 {
		s.Query.Targets = append(s.Query.Targets, p.Target)
	}

	open := make([]int, len(p.Choices))
	for i := range open {
		open[i] = i
	}
	r.request(open, max(known, 0))
	return r
}

// request adds the targets of a round: all of the favorite, and a prefix of each other open choice.
func (r *ranking) request(open []int, favorite int) {
	targets := &r.sequence.Query.Targets
	add := func(i int, tokens []int32) {
		if n := len(*targets); n == 0 || !slices.Equal((*targets)[n-1], tokens) {
			*targets = append(*targets, tokens)
		}
		r.latest[i] = len(*targets) - 1
	}
	add(favorite, r.choices[favorite])

	// Targets that start alike share their rows if they are in the same step.
	slices.SortFunc(open, func(a, b int) int { return slices.Compare(r.choices[a], r.choices[b]) })
	for _, i := range open {
		switch c := r.choices[i]; {
		case i == favorite:
		case r.all || len(open) <= fewChoices:
			add(i, c)
		default:
			add(i, c[:min(r.depth, len(c))])
		}
	}
}

// deepen starts the next round, unless the best choice is known. All targets must be scored.
func (r *ranking) deepen() {
	bound := r.loss(r.best()) + rankingSlack
	var open []int
	for i := range r.choices {
		if !r.isComplete(i) && r.loss(i) <= bound {
			open = append(open, i)
		}
	}
	if len(open) > 0 {
		r.depth *= 2
		r.request(open, slices.MinFunc(open, r.compare))
	}
}

// best returns the first choice with the smallest loss, of those that are scored in full.
func (r *ranking) best() int {
	best := -1
	for i := range r.choices {
		if r.isComplete(i) && (best < 0 || r.compare(i, best) < 0) {
			best = i
		}
	}
	return best
}

// allLosses returns the loss of each choice, or nil unless they were all asked for.
func (r *ranking) allLosses() (losses []float64) {
	if r.all {
		for i := range r.choices {
			losses = append(losses, r.loss(i))
		}
	}
	return losses
}

func (r *ranking) isComplete(i int) bool {
	return len(r.sequence.Query.Targets[r.latest[i]]) == len(r.choices[i])
}

// loss returns the loss of a choice's longest prefix.
func (r *ranking) loss(i int) float64 { return r.sequence.Losses[r.latest[i]] }

func (r *ranking) compare(a, b int) int { return cmp.Compare(r.loss(a), r.loss(b)) }

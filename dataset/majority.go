package dataset

import "slices"

// Majority returns the metrics of the majority-class baseline: the best score of any constant
// prediction. For WSC the two candidates are the given noun and any other text. It returns nil for
// free-text tasks.
func (s *Split) Majority() (best Metrics, err error) {
	if s.Task.spec == nil {
		return nil, nil
	}

	guesses := s.Task.spec.rules.guesses
	if guesses == nil {
		guesses = guessClasses
	}

	for _, predictions := range guesses(s) {
		m, err := s.Score(predictions)
		if err != nil {
			return nil, err
		}
		if best == nil || m.Primary() > best.Primary() {
			best = m
		}
	}

	return best, nil
}

// guessClasses returns one constant prediction list per class.
func guessClasses(s *Split) (guesses [][]string) {
	for _, label := range s.Task.Labels(s.Template) {
		guesses = append(guesses, slices.Repeat([]string{label}, len(s.Eval)))
	}
	return guesses
}

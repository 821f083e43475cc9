package dataset

import "slices"

// mergeReferences makes the rows with the same input one evaluation example that has all their
// targets as references, in the place of the first.
//
// Data-to-text and paraphrase sets such as E2E give each reference its own row, but their published
// scores compare a prediction with all of them. Scoring the rows separately would lower every
// score, and would generate each output several times. Training keeps one example per row.
func (s *Split) mergeReferences() {
	spec := s.Task.spec
	scoresText := len(spec.Labels) == 0 && spec.Rules == "" && spec.TargetList != ListSequence
	if !scoresText || !s.Labeled {
		return
	}

	type input struct{ source, tools string }
	type reference struct {
		example int
		text    string
	}
	indexOf := map[input]int{}
	known := map[reference]bool{}
	var merged []Example
	for _, e := range s.Eval {
		key := input{e.Source, e.Tools}
		i, repeated := indexOf[key]
		if !repeated {
			i = len(merged)
			indexOf[key] = i
			merged = append(merged, e)
			merged[i].Answers = slices.Clip(e.Answers) // Train shares the array.
		}

		for _, answer := range e.Answers {
			if repeated && !known[reference{i, answer}] {
				merged[i].Answers = append(merged[i].Answers, answer)
			}
			known[reference{i, answer}] = true
		}
	}

	s.MergedRows = len(s.Eval) - len(merged)
	s.Eval = merged
}

package dataset

import "slices"

// Data-to-text and paraphrase sets such as E2E give each reference its own row, but their published
// scores compare one prediction with all of them. Scoring the rows separately would lower every
// score. Only the metrics merge such rows: training and the loss count each one.

// rowsByInput groups the indices of the evaluation examples that are scored as one, in the order of
// their first rows.
func (s *Split) rowsByInput() (groups [][]int) {
	spec := s.Task.spec
	scoresText := s.Labeled && len(spec.Labels) == 0 && spec.Rules == "" && spec.TargetList != ListSequence

	type input struct{ source, tools string }
	groupOf := map[input]int{}
	for i, e := range s.Eval {
		key := input{e.Source, e.Tools}
		if group, repeated := groupOf[key]; repeated && scoresText {
			groups[group] = append(groups[group], i)
			continue
		}
		groupOf[key] = len(groups)
		groups = append(groups, []int{i})
	}
	return groups
}

// Scored returns the number of examples that the metrics cover, in which merged rows count as one.
func (s *Split) Scored() int { return len(s.rowsByInput()) }

// MergedRows counts the rows that repeat an input of free text, and so only add a reference to the
// metrics.
func (s *Split) MergedRows() int { return len(s.Eval) - s.Scored() }

// mergeReferences returns a split with one example per input, which has the references of all its
// rows, and the predictions for those examples.
func (s *Split) mergeReferences(predictions []string) (merged *Split, distinct []string) {
	merged = new(*s)
	merged.Eval = nil
	for _, rows := range s.rowsByInput() {
		e := s.Eval[rows[0]]
		e.Answers = slices.Clone(e.Answers)
		for _, row := range rows[1:] {
			e.Answers = append(e.Answers, s.Eval[row].Answers...)
		}
		if len(rows) > 1 { // A metric may break a tie between references by their order.
			slices.Sort(e.Answers)
			e.Answers = slices.Compact(e.Answers)
		}

		merged.Eval = append(merged.Eval, e)
		distinct = append(distinct, predictions[rows[0]])
	}
	return merged, distinct
}

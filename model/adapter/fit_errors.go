package adapter

import "slices"

// FitClass counts the held-out examples of one class of a multi-label head.
type FitClass struct {
	Hits      int `json:"hits"`
	Predicted int `json:"predicted"`
	Actual    int `json:"actual"`
}

// FitConfusion counts the held-out examples of one class that a single-label head has predicted as
// another class, or as the same.
type FitConfusion struct {
	Actual    int `json:"actual"`
	Predicted int `json:"predicted"`
	Count     int `json:"count"`
}

// Fits reports whether the counts are possible for a head. A worker may have sent any.
func (s *FitScores) Fits(c *HeadConfig) bool {
	isClass := func(class int) bool { return 0 <= class && class < c.Classes }
	left := c.Fit.Examples
	for _, one := range s.Confusions {
		if !isClass(one.Actual) || !isClass(one.Predicted) || one.Count < 1 || one.Count > left {
			return false
		}
		left -= one.Count
	}
	isImpossible := func(one FitClass) bool {
		tooMany := max(one.Predicted, one.Actual) > c.Fit.Examples
		return tooMany || one.Hits < 0 || one.Hits > min(one.Predicted, one.Actual)
	}
	return len(s.Classes) <= c.Classes && !slices.ContainsFunc(s.Classes, isImpossible)
}

// classes returns the counts of each class at its threshold.
func (h histogram) classes(thresholds []int) (list []FitClass) {
	for class, threshold := range thresholds {
		tp, fp, fn := h.outcomes(class, threshold)
		list = append(list, FitClass{Hits: int(tp), Predicted: int(tp + fp), Actual: int(tp + fn)})
	}
	return list
}

// maxConfusionPasses bounds the sums of confusions.
const maxConfusionPasses = 32

// confusions returns the nonzero entries of the confusion matrix of the held-out folds, given the model
// without each. With thousands of classes, that matrix is far larger than the head, so it is summed in parts.
func (f *fitter) confusions(models [][]float64) (list []FitConfusion, err error) {
	var forwards []func(FitBatch, func(int, []float64))
	for _, w := range models {
		forwards = append(forwards, f.forward(w))
	}

	rows := min(f.Classes, max(f.width, f.Classes/maxConfusionPasses+1))
	for first := 0; first < f.Classes; first += rows {
		counts, err := f.sum(rows*f.Classes, func(b FitBatch) []float32 {
			fold := b.Index % f.Fit.Folds
			if fold >= len(models) {
				return nil
			}
			out := resize(&f.out, rows*f.Classes)
			clear(out)
			forwards[fold](b, func(i int, z []float64) {
				if row := int(b.Targets[i][0]) - first; 0 <= row && row < rows {
					out[row*f.Classes+slices.Index(z, slices.Max(z))]++
				}
			})
			return out
		})
		if err != nil {
			return nil, err
		}

		for i, count := range counts {
			if count > 0 {
				list = append(list, FitConfusion{first + i/f.Classes, i % f.Classes, int(count)})
			}
		}
	}
	return list, nil
}

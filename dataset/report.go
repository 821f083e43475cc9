package dataset

import (
	"cmp"
	"fmt"
	"slices"
)

// These limits keep a report small.
const (
	reportedConfusions = 10
	reportedSamples    = 4   // This many correct and this many incorrect predictions are shown.
	sampleLength       = 200 // Sample texts are truncated to this many characters.
)

// Report shows where predictions succeed and fail. A free-text task has only Samples.
type Report struct {
	Classes    []ClassReport `json:"classes,omitempty"`    // Classes is sorted by ascending F1.
	Confusions []Confusion   `json:"confusions,omitempty"` // Confusions has the most frequent first.
	Samples    []Sample      `json:"samples,omitempty"`
}

// ClassReport holds the scores of one class in percent. An undefined score is 0.
type ClassReport struct {
	Label     string  `json:"label"`
	Precision float64 `json:"precision"`
	Recall    float64 `json:"recall"`
	F1        float64 `json:"f1"`
	Support   int     `json:"support"` // Support is the number of examples that have the label.

	hits, predicted int
}

// Confusion counts the examples of one label that were predicted as another.
type Confusion struct {
	Label     string `json:"label"`
	Predicted string `json:"predicted"`
	Count     int    `json:"count"`
}

// Sample is an example with its prediction.
type Sample struct {
	Source     string `json:"source"`
	Target     string `json:"target"`
	Prediction string `json:"prediction"`
}

// Report analyzes predictions that [Split.Score] accepts.
func (s *Split) Report(predictions []string) *Report {
	r := &Report{}
	if s.Task.Labels(s.Template) != nil {
		r.Classes = slices.DeleteFunc(s.classReports(predictions), func(c ClassReport) bool {
			return c.Support+c.predicted == 0
		})
		slices.SortStableFunc(r.Classes, func(a, b ClassReport) int { return cmp.Compare(a.F1, b.F1) })
		r.Confusions = s.confusions(predictions)
	}

	byOutcome := map[bool][]int{}
	for i, e := range s.Eval {
		right := predictions[i] == e.Target && e.Unseen == nil
		byOutcome[right] = append(byOutcome[right], i)
	}

	for _, list := range [][]int{byOutcome[false], byOutcome[true]} {
		n := min(len(list), reportedSamples)
		for k := range n { // Space the samples evenly, because files are often sorted by label.
			i := list[k*len(list)/n]
			e := s.Eval[i]
			r.Samples = append(r.Samples, Sample{excerpt(e.Source), excerpt(e.Target), excerpt(predictions[i])})
		}
	}

	return r
}

func excerpt(text string) string {
	if short := fmt.Sprintf("%.*s", sampleLength, text); len(short) < len(text) {
		return short + "…"
	}
	return text
}

// predictedClasses returns the valid classes of a prediction in ascending order.
func (s *Split) predictedClasses(e Example, prediction string) []int32 {
	if s.Task.MultiLabel() {
		return s.Task.spec.classSet(s.Template, prediction)
	}
	if class := s.classOf(e, prediction); class >= 0 {
		return []int32{int32(class)}
	}
	return nil
}

// classReports scores the classes of a task with labels in class order, then the unseen labels.
func (s *Split) classReports(predictions []string) []ClassReport {
	names := s.Task.LabelNames()
	if names == nil {
		return nil
	}

	list := make([]ClassReport, len(names))
	unseen := map[string]int{}
	for i, e := range s.Eval {
		actual := s.Task.Classes(s.Template, e)
		for _, class := range actual {
			if class >= 0 {
				list[class].Support++
			}
		}

		for _, label := range e.Unseen {
			if _, ok := unseen[label]; !ok {
				unseen[label] = len(list)
				names = append(names, label)
				list = append(list, ClassReport{})
			}
			list[unseen[label]].Support++
		}

		for _, class := range s.predictedClasses(e, predictions[i]) {
			list[class].predicted++
			if slices.Contains(actual, class) {
				list[class].hits++
			}
		}
	}

	for i := range list {
		c := &list[i]
		c.Label = names[i]
		c.Precision = percent(c.hits, max(c.predicted, 1))
		c.Recall = percent(c.hits, max(c.Support, 1))
		c.F1 = percent(2*c.hits, max(c.predicted+c.Support, 1))
	}

	return list
}

// confusions returns the most frequent errors of a single-label task.
func (s *Split) confusions(predictions []string) (list []Confusion) {
	names := append([]string{"(no valid label)"}, s.Task.LabelNames()...)
	index := map[[2]int]int{}
	for i, class := range s.classesOf(predictions) {
		label := s.Eval[i].Label
		if label < 0 || class == label {
			continue
		}
		key := [2]int{label, class}
		if _, ok := index[key]; !ok {
			index[key] = len(list)
			list = append(list, Confusion{Label: names[label+1], Predicted: names[class+1]})
		}
		list[index[key]].Count++
	}

	slices.SortStableFunc(list, func(a, b Confusion) int { return b.Count - a.Count })
	return list[:min(len(list), reportedConfusions)]
}

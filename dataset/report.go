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

// Report shows where predictions succeed and fail. A free-text task has only Wrong and Samples.
type Report struct {
	Classes []ClassReport `json:"classes,omitempty"` // Classes is sorted by ascending F1.
	// Confusions has the most frequent first. A last one sums the rest, so that they count every error.
	Confusions []Confusion `json:"confusions,omitempty"`
	// Wrong counts the generated texts that equal none of their references.
	Wrong   int      `json:"wrong_outputs,omitempty"`
	Samples []Sample `json:"samples,omitempty"` // Samples has the wrong ones first.
}

// WrongSamples returns the samples of generated text that are wrong.
func (r Report) WrongSamples() []Sample {
	return r.Samples[:min(max(r.Wrong, 0), reportedSamples, len(r.Samples))]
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

// NewClassReport scores a class that was predicted for some examples, of which hits have the label.
func NewClassReport(label string, hits, predicted, support int) ClassReport {
	return ClassReport{
		Label: label, Support: support, hits: hits, predicted: predicted,
		Precision: percent(hits, max(predicted, 1)),
		Recall:    percent(hits, max(support, 1)),
		F1:        percent(2*hits, max(predicted+support, 1)),
	}
}

// WeakestFirst sorts classes in place, and omits those that neither occur nor are predicted.
func WeakestFirst(classes []ClassReport) []ClassReport {
	classes = slices.DeleteFunc(classes, func(c ClassReport) bool { return c.Support+c.predicted == 0 })
	slices.SortStableFunc(classes, func(a, b ClassReport) int { return cmp.Compare(a.F1, b.F1) })
	return classes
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
		r.Classes = WeakestFirst(s.classReports(predictions))
		r.Confusions = s.confusions(predictions)
	}

	s, predictions = s.mergeReferences(predictions)
	byOutcome := map[bool][]int{}
	for i, e := range s.Eval {
		right := predictions[i] == e.Target && e.Unseen == nil
		if e.Answers != nil {
			right = bestScore(exactMatch, e.Answers, predictions[i]) == 1
			r.Wrong += int(oneIf(!right))
		}
		byOutcome[right] = append(byOutcome[right], i)
	}

	for _, list := range [][]int{byOutcome[false], byOutcome[true]} {
		n := min(len(list), reportedSamples)
		for k := range n { // Space the samples evenly, because files are often sorted by label.
			i := list[k*len(list)/n]
			e := s.Eval[i]
			target, prediction := nearDifference(e.Target, predictions[i])
			r.Samples = append(r.Samples, Sample{excerpt(e.Source), excerpt(target), excerpt(prediction)})
		}
	}

	return r
}

// nearDifference omits the common start of two texts if their excerpts would hide where they differ. A
// missing bracket is often the last character.
func nearDifference(target, prediction string) (string, string) {
	const margin = sampleLength / 4
	t, p := []rune(target), []rune(prediction)
	common := 0
	for common < min(len(t), len(p)) && t[common] == p[common] {
		common++
	}
	if common <= sampleLength-margin || max(len(t), len(p)) <= sampleLength || exactMatch(target, prediction) == 1 {
		return target, prediction
	}
	return "…" + string(t[common-margin:]), "…" + string(p[common-margin:])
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

// eachOutcome visits each class that an example has or is predicted to have. It returns the names of
// the classes, which are the task's and then the unseen labels. A task without labels has none.
func (s *Split) eachOutcome(predictions []string, visit func(example, class int, predicted, actual bool)) []string {
	names := s.Task.LabelNames()
	if names == nil {
		return nil
	}

	unseen := map[string]int{}
	for i, e := range s.Eval {
		actual := s.Task.Classes(s.Template, e)
		predicted := s.predictedClasses(e, predictions[i])
		for _, class := range actual {
			if class >= 0 {
				visit(i, int(class), slices.Contains(predicted, class), true)
			}
		}
		for _, class := range predicted {
			if !slices.Contains(actual, class) {
				visit(i, int(class), true, false)
			}
		}

		for _, label := range e.Unseen {
			if _, ok := unseen[label]; !ok {
				unseen[label] = len(names)
				names = append(names, label)
			}
			visit(i, unseen[label], false, true)
		}
	}
	return names
}

// classReports scores the classes in the order of eachOutcome.
func (s *Split) classReports(predictions []string) (list []ClassReport) {
	hits, predicted, support := map[int]int{}, map[int]int{}, map[int]int{}
	names := s.eachOutcome(predictions, func(_, class int, isPredicted, isActual bool) {
		hits[class] += int(oneIf(isPredicted && isActual))
		predicted[class] += int(oneIf(isPredicted))
		support[class] += int(oneIf(isActual))
	})
	for class, name := range names {
		list = append(list, NewClassReport(name, hits[class], predicted[class], support[class]))
	}
	return list
}

// confusions returns the errors of a single-label task, including those of unseen labels.
func (s *Split) confusions(predictions []string) (list []Confusion) {
	if s.Task.MultiLabel() {
		return nil
	}

	names := append([]string{"(no valid label)"}, s.Task.LabelNames()...)
	index := map[Confusion]int{}
	for i, class := range s.classesOf(predictions) {
		e := s.Eval[i]
		if class >= 0 && class == e.Label {
			continue
		}
		pair := Confusion{Label: names[e.Label+1], Predicted: names[class+1]}
		if len(e.Unseen) > 0 {
			pair.Label = e.Unseen[0]
		}
		if _, ok := index[pair]; !ok {
			index[pair] = len(list)
			list = append(list, pair)
		}
		list[index[pair]].Count++
	}

	slices.SortStableFunc(list, func(a, b Confusion) int { return b.Count - a.Count })
	if len(list) <= reportedConfusions+1 {
		return list
	}
	rest := Confusion{Label: fmt.Sprintf("(%d other pairs)", len(list)-reportedConfusions)}
	for _, c := range list[reportedConfusions:] {
		rest.Count += c.Count
	}
	return append(list[:reportedConfusions], rest)
}

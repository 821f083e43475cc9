package dataset

import (
	"fmt"
	"strings"

	"github.com/dptune/dpt/dataset/internal/pystr"
)

// Score computes the task's metrics. predictions holds one decoded output per example of s.Eval, in
// order. A prediction that matches no label is incorrect. Score returns an error if the split is
// empty or unlabeled.
func (s *Split) Score(predictions []string) (Metrics, error) {
	tally, err := s.Tally(predictions)
	return tally.Metrics(), err
}

// Tally is like Score, but keeps what each example adds to the metrics.
func (s *Split) Tally(predictions []string) (Tally, error) {
	switch {
	case s.Task.spec == nil:
		return nil, fmt.Errorf("cannot score a split without a task, want one of %s", strings.Join(Tasks(), ", "))
	case !s.Labeled:
		return nil, fmt.Errorf("cannot score %s %s: it has no labels", s.Task.Name(), s.Name)
	case len(predictions) != len(s.Eval):
		return nil, fmt.Errorf("cannot score %s %s: found %d predictions, want %d, one for each example",
			s.Task.Name(), s.Name, len(predictions), len(s.Eval))
	case len(predictions) == 0:
		return nil, fmt.Errorf("cannot score %s %s: it has no examples", s.Task.Name(), s.Name)
	}

	s, predictions = s.mergeReferences(predictions)
	var t Tally
	for _, m := range s.Task.spec.metrics {
		t = append(t, s.tally(m, predictions))
	}

	if s.Template == Paper && s.Task.Name() == "record" {
		t = append(t, s.tally(metric{name: F1PerAnswer, count: countPerAnswer}, predictions))
	}
	return t, nil
}

// countPerAnswer counts ReCoRD's F1 as the DPT reference implementation does. That evaluates a
// query once for each of its answers, and so favors the queries that are easier to answer.
func countPerAnswer(s *Split, predictions []string, add counter) {
	for i, e := range s.Eval {
		answers := float64(len(e.Answers))
		add(i, 0, answers*bestScore(squadF1, e.Answers, predictions[i]), answers)
	}
}

// classesOf returns the class of each prediction, or -1 for an invalid one.
func (s *Split) classesOf(predictions []string) []int {
	classes := make([]int, len(predictions))
	for i, p := range predictions {
		classes[i] = s.classOf(s.Eval[i], p)
	}
	return classes
}

// classOf returns the class of a prediction, or -1. Surrounding white space is ignored, as in the
// DPT reference implementation, except with the T5 template, whose reference keeps it.
func (s *Split) classOf(e Example, prediction string) int {
	if classOf := s.Task.spec.rules.classOf; classOf != nil {
		return classOf(e, prediction)
	}
	if s.Template != T5 {
		prediction = strings.TrimFunc(prediction, pystr.IsSpace)
	}
	return s.Task.spec.targetClass(s.Template, prediction)
}

// accuracy counts the correct classes.
func accuracy(s *Split, predictions []string, add counter) {
	for i, c := range s.classesOf(predictions) {
		add(i, 0, oneIf(c >= 0 && c == s.Eval[i].Label), 1)
	}
}

// binaryF1 counts the F1 of the second class.
func binaryF1(s *Split, predictions []string, add counter) { s.countF1(s.classesOf(predictions), add) }

func (s *Split) countF1(classes []int, add counter) {
	for i, c := range classes {
		predicted := oneIf(c == 1)
		actual := oneIf(s.Eval[i].Label == 1)
		add(i, 0, 2*predicted*actual, predicted+actual)
	}
}

func oneIf(holds bool) float64 {
	if holds {
		return 1
	}
	return 0
}

func percent(part, whole int) float64 { return 100 * float64(part) / float64(whole) }

package dataset

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// metric scores predictions.
type metric struct {
	name    string
	heading string // heading is the abbreviation used in tables.
	// compute returns the metric of one prediction for each example of s.Eval, in percent.
	compute func(s *Split, predictions []string) float64
	needs   need
}

// need is the kind of task that a metric requires.
type need int

const (
	anything need = iota
	classes       // The task has labels, or rules that derive a class.
	twoClasses
	freeText
	labelSets // The task is multi-label.
)

// metricTable holds the supported metrics. f1 and em have one variant for classification and one
// for free text.
var metricTable = map[string][]metric{
	"accuracy": {{heading: "Acc.", needs: classes, compute: func(s *Split, p []string) float64 {
		return s.accuracy(s.classesOf(p))
	}}, {heading: "Acc.", needs: labelSets, compute: subsetAccuracy}},
	"f1_macro": {
		{heading: "F1", needs: classes, compute: macroF1},
		{heading: "F1", needs: labelSets, compute: macroF1},
	},
	"f1_micro": {{heading: "F1", needs: labelSets, compute: microF1}},
	"f1": {
		{heading: "F1", needs: twoClasses, compute: func(s *Split, p []string) float64 {
			return s.f1(s.classesOf(p), 1)
		}},
		{heading: "F1", needs: freeText, compute: squadF1},
	},
	"f1a": {{heading: "F1", needs: twoClasses, compute: answerF1}},
	"em": {
		{heading: "EM", needs: classes, compute: groupExactMatch},
		{heading: "EM", needs: freeText, compute: squadExact},
	},
	"rouge1":    {{heading: "R-1", needs: freeText, compute: rouge(rougeN(1))}},
	"rouge2":    {{heading: "R-2", needs: freeText, compute: rouge(rougeN(2))}},
	"rougeL":    {{heading: "R-L", needs: freeText, compute: rouge(rougeL)}},
	"rougeLsum": {{heading: "R-Lsum", needs: freeText, compute: rouge(rougeLsum)}},
	"bleu":      {{heading: "BLEU", needs: freeText, compute: bleu}},
}

// MetricNames lists the metrics that a task config may use.
func MetricNames() []string { return slices.Sorted(maps.Keys(metricTable)) }

// lookupMetric returns the variant of the named metric that applies to the task.
func lookupMetric(name string, s *spec) (metric, error) {
	variants, ok := metricTable[name]
	if !ok {
		return metric{}, fmt.Errorf("unknown metric %s, want one of %s", clip(name), strings.Join(MetricNames(), ", "))
	}
	labels := len(s.TaskConfig.Labels)
	for _, m := range variants {
		fits := m.needs == anything ||
			m.needs == classes && s.classifies() ||
			m.needs == twoClasses && labels == 2 ||
			m.needs == freeText && labels == 0
		if s.MultiLabel {
			fits = m.needs == labelSets
		}
		if fits {
			m.name = name
			return m, nil
		}
	}
	if labels == 0 {
		return metric{}, errors.New("metric " + name + " needs labels; add labels, or use em and f1 for free text")
	}
	return metric{}, fmt.Errorf("metric %s does not fit %d labels, want accuracy or f1_macro", name, labels)
}

// macroF1 returns the unweighted mean of the per-class F1. An invalid prediction counts only as a
// false negative.
func macroF1(s *Split, predictions []string) float64 {
	classes := s.classReports(predictions)
	var sum float64
	for _, c := range classes {
		sum += c.F1
	}
	return sum / float64(len(classes))
}

// answerF1 is MultiRC's F1 of the true answers over all answers of all questions. An invalid
// prediction counts as the opposite of its label.
func answerF1(s *Split, predictions []string) float64 {
	classes := s.classesOf(predictions)
	for i, c := range classes {
		if c < 0 {
			classes[i] = 1 - s.Eval[i].Label
		}
	}
	return s.f1(classes, 1)
}

// groupExactMatch returns the percentage of groups, such as MultiRC questions, whose examples are
// all correct. An ungrouped example forms its own group.
func groupExactMatch(s *Split, predictions []string) float64 {
	wrong := map[string]bool{}
	for i, c := range s.classesOf(predictions) {
		e := s.Eval[i]
		group := e.Group
		if group == "" {
			group = "#" + e.ID
		}
		wrong[group] = wrong[group] || c != e.Label
	}
	right := 0
	for _, w := range wrong {
		if !w {
			right++
		}
	}
	return percent(right, len(wrong))
}

// squadF1 returns the mean token F1 after SQuAD normalization, using the best reference for each
// prediction.
func squadF1(s *Split, predictions []string) float64 {
	var sum float64
	for i, p := range predictions {
		prediction := normalizeSQuAD(p)
		var best float64
		for _, a := range s.Eval[i].Answers {
			best = max(best, wordF1(normalizeSQuAD(a), prediction))
		}
		sum += best
	}
	return 100 * sum / float64(len(predictions))
}

// squadExact returns the percentage of predictions that match a reference after SQuAD
// normalization.
func squadExact(s *Split, predictions []string) float64 {
	exact := 0
	for i, p := range predictions {
		prediction := normalizeSQuAD(p)
		if slices.ContainsFunc(s.Eval[i].Answers, func(a string) bool {
			return slices.Equal(normalizeSQuAD(a), prediction)
		}) {
			exact++
		}
	}
	return percent(exact, len(predictions))
}

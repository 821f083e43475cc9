package dataset

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/dptune/dpt/dataset/internal/rows"
	"github.com/dptune/dpt/internal/setting"
)

// metric scores predictions.
type metric struct {
	name    string
	heading string // heading is the abbreviation used in tables.
	// count adds the terms of one prediction for each example of s.Eval.
	count   func(s *Split, predictions []string, add counter)
	pooling pooling // pooling defaults to meanOfAll.
	needs   need
}

// need is the kind of task that a metric requires.
type need int

const (
	anything need = iota
	classes       // The task has labels, or rules that derive a class.
	twoClasses
	freeText
	lists     // The targets are lists, as in ListSequence.
	labelSets // The task is multi-label.
)

// metricTable holds the variants of each supported metric. The first variant that fits the task
// applies.
var metricTable = map[string][]metric{
	"accuracy": {
		{heading: "Acc.", needs: classes, count: accuracy},
		{heading: "Acc.", needs: labelSets, count: subsetAccuracy},
	},
	"f1_macro": {
		{heading: "F1", needs: classes, count: macroF1, pooling: meanOfDefined},
		{heading: "F1", needs: labelSets, count: macroF1},
	},
	"f1_micro": {{heading: "F1", needs: labelSets, count: microF1}},
	"f1": {
		{heading: "F1", needs: twoClasses, count: binaryF1},
		{heading: "F1", needs: freeText, count: bestReference(tokenF1)},
	},
	"f1a": {{heading: "F1", needs: twoClasses, count: answerF1}},
	"em": {
		{heading: "EM", needs: classes, count: groupExactMatch},
		{heading: "EM", needs: freeText, count: bestReference(squadExactMatch)},
	},
	"exact_match": {{heading: "Exact", needs: freeText, count: bestReference(exactMatch)}},
	"rouge1":      {{heading: "R-1", needs: freeText, count: bestReference(rougeN(1))}},
	"rouge2":      {{heading: "R-2", needs: freeText, count: bestReference(rougeN(2))}},
	"rougeL":      {{heading: "R-L", needs: freeText, count: bestReference(rougeL)}},
	"rougeLsum":   {{heading: "R-Lsum", needs: freeText, count: bestReference(rougeLsum)}},
	itemF1:        {{heading: "Item F1", needs: lists, count: overItems(itemCounts.f1)}},
	itemPrecision: {{heading: "Item P", needs: lists, count: overItems(itemCounts.precision)}},
	itemRecall:    {{heading: "Item R", needs: lists, count: overItems(itemCounts.recall)}},
	"bleu":        {{heading: "BLEU", needs: freeText, count: bleu, pooling: asBLEU}},
}

// longTextMetrics returns the default metrics of targets that rarely match exactly. They include
// the exact match, because ROUGE ignores case, signs and punctuation.
func longTextMetrics() []string { return []string{"rougeL", "rouge1", "rouge2", "exact_match"} }

// MetricNames lists the metrics that a task config may use.
func MetricNames() []string { return slices.Sorted(maps.Keys(metricTable)) }

// compileMetrics sets s.metrics from their names.
func (s *spec) compileMetrics() error {
	s.metrics = nil
	for i, name := range s.Metrics {
		m, err := lookupMetric(name, s)
		if err != nil {
			return err
		}
		if slices.Index(s.Metrics, name) != i {
			return fmt.Errorf("metric %s is listed twice; remove one", name)
		}
		s.metrics = append(s.metrics, m)
	}

	if len(s.metrics) == 0 {
		return fmt.Errorf("no metrics, want at least one of %s", strings.Join(MetricNames(), ", "))
	}
	return nil
}

// lookupMetric returns the variant of the named metric that applies to the task.
func lookupMetric(name string, s *spec) (metric, error) {
	variants, ok := metricTable[name]
	if !ok {
		return metric{}, fmt.Errorf("unknown metric %s, want one of %s",
			rows.Clip(name), strings.Join(MetricNames(), ", "))
	}

	labels := len(s.TaskConfig.Labels)
	for _, m := range variants {
		fits := m.needs == anything ||
			(m.needs == classes && s.classifies()) ||
			(m.needs == twoClasses && labels == 2) ||
			(m.needs == freeText && labels == 0) ||
			(m.needs == lists && s.TargetList == ListSequence)
		if s.MultiLabel {
			fits = m.needs == labelSets
		}
		if fits {
			m.name = name
			return m, nil
		}
	}

	if labels == 0 && variants[0].needs == lists {
		return metric{}, setting.Errorf("metric %s needs targets that are lists; set %s to sequence",
			name, targetListOption)
	}
	if labels == 0 {
		return metric{}, fmt.Errorf("metric %s needs labels; add labels, or use exact_match and f1 for free text", name)
	}
	return metric{}, fmt.Errorf("metric %s does not fit %d labels, want accuracy or f1_macro", name, labels)
}

// macroF1 counts the F1 of each class, for their unweighted mean. As in scikit-learn, that omits the
// classes that neither occur nor are predicted, unless the task is multi-label. An invalid prediction
// counts only as a false negative.
func macroF1(s *Split, predictions []string, add counter) {
	lastClass := len(s.Task.spec.TaskConfig.Labels) - 1
	if lastClass >= 0 {
		add(0, lastClass, 0, 0) // The mean must know of all classes.
	}
	s.eachOutcome(predictions, func(example, class int, predicted, actual bool) {
		add(example, class, 2*oneIf(predicted && actual), oneIf(predicted)+oneIf(actual))
	})
}

// answerF1 is MultiRC's F1 of the true answers over all answers of all questions. An invalid
// prediction counts as the opposite of its label.
func answerF1(s *Split, predictions []string, add counter) {
	classes := s.classesOf(predictions)
	for i, c := range classes {
		if c < 0 && s.Eval[i].Label >= 0 {
			classes[i] = 1 - s.Eval[i].Label
		}
	}
	s.countF1(classes, add)
}

// groupExactMatch counts the groups, such as MultiRC questions, whose examples are all correct.
func groupExactMatch(s *Split, predictions []string, add counter) {
	groupOf, groups := s.number(func(e Example) (string, bool) { return e.Group, e.Group != "" })
	wrong := make([]bool, groups)
	member := make([]int, groups)
	for i, c := range s.classesOf(predictions) {
		group := groupOf[i]
		invalid := c < 0
		wrong[group] = wrong[group] || invalid || c != s.Eval[i].Label
		member[group] = i
	}

	for group, example := range member {
		add(example, 0, oneIf(!wrong[group]), 1)
	}
}

// bestReference returns a metric that averages a score between 0 and 1 over the predictions, using
// the best reference for each.
func bestReference(score func(answer, prediction string) float64) func(*Split, []string, counter) {
	return func(s *Split, predictions []string, add counter) {
		for i, p := range predictions {
			add(i, 0, bestScore(score, s.Eval[i].Answers, p), 1)
		}
	}
}

// bestScore returns the highest score of a prediction against any of the answers.
func bestScore(score func(answer, prediction string) float64, answers []string, prediction string) (best float64) {
	for _, answer := range answers {
		best = max(best, score(answer, prediction))
	}
	return best
}

// tokenF1 is SQuAD's F1. As in SQuAD 2.0, an empty prediction matches an empty answer.
func tokenF1(answer, prediction string) float64 {
	if isEmptyText(answer) && isEmptyText(prediction) {
		return 1
	}
	return squadF1(answer, prediction)
}

// exactMatch returns 1 if two texts differ at most in their surrounding white space, and else 0.
func exactMatch(answer, prediction string) float64 {
	if strings.TrimSpace(answer) == strings.TrimSpace(prediction) {
		return 1
	}
	return 0
}

// UnsuitableMetrics returns the task's metrics that mishandle more than a tenth of the letters in
// the reference text. ROUGE ignores non-ASCII letters, and BLEU and F1 need spaces between words.
func (t Task) UnsuitableMetrics(references string) (names []string) {
	var letters, nonASCII, unspaced int
	for _, c := range references {
		if !unicode.IsLetter(c) {
			continue
		}
		letters++
		if c > unicode.MaxASCII {
			nonASCII++
		}
		if unicode.In(c, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Thai, unicode.Lao, unicode.Khmer,
			unicode.Myanmar, unicode.Tibetan) {
			unspaced++
		}
	}

	for _, m := range t.spec.metrics {
		needsASCII := strings.HasPrefix(m.name, "rouge")
		needsSpaces := m.needs == freeText && m.name != "em" && m.name != "exact_match"
		if (needsASCII && 10*nonASCII > letters) || (needsSpaces && 10*unspaced > letters) {
			names = append(names, m.name)
		}
	}

	return names
}

package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/internal/format"
)

// shownSettings are the settings that a report lists, in its order.
var shownSettings = []struct {
	name string
	of   func(sweep.Result, *job.Spec) string
}{
	{"model", func(r sweep.Result, s *job.Spec) string {
		return fmt.Sprintf("%s, SHA-256 %s", modelName(r.Model), s.ModelDigest)
	}},
	{"template", func(_ sweep.Result, s *job.Spec) string { return s.Template }},
	{"training data", func(r sweep.Result, s *job.Spec) string {
		text := fmt.Sprintf("%s: %d examples", r.Task, s.TrainExamples)
		if r.Shots > 0 {
			return fmt.Sprintf("%d sampled examples per task", s.TrainExamples)
		}
		return text + ", SHA-256 " + shortDigest(s.TrainDigest)
	}},
	{"evaluation data", func(r sweep.Result, s *job.Spec) string {
		return fmt.Sprintf("%s/%s: %d examples, SHA-256 %s",
			r.Task, s.EvalSplit, s.EvalExamples, shortDigest(s.EvalDigest))
	}},
	{"epochs", func(r sweep.Result, s *job.Spec) string { return inRung(r, fmt.Sprint(s.Epochs)) }},
	{"steps", func(r sweep.Result, s *job.Spec) string {
		if s.Steps == int64(s.Epochs)*s.StepsPerEpoch {
			return "by epochs"
		}
		return inRung(r, fmt.Sprint(s.Steps))
	}},
	{"early stopping", func(_ sweep.Result, s *job.Spec) string {
		if s.Patience == 0 {
			return "none"
		}
		return fmt.Sprintf("after %d evaluations in a row without an improvement", s.Patience)
	}},
	{"evaluation every", func(_ sweep.Result, s *job.Spec) string {
		if s.EvalEvery == 0 {
			return "epoch"
		}
		return fmt.Sprintf("%d steps", s.EvalEvery)
	}},
	{"batch size", func(_ sweep.Result, s *job.Spec) string { return fmt.Sprint(s.BatchSize) }},
	{"learning rate", func(r sweep.Result, s *job.Spec) string {
		return fmt.Sprintf("%s %g", methodName(r.Method), s.LR)
	}},
	{"warm-up steps", func(_ sweep.Result, s *job.Spec) string { return fmt.Sprint(s.WarmupSteps) }},
	{"weight decay", func(_ sweep.Result, s *job.Spec) string { return fmt.Sprint(s.WeightDecay) }},
	{"gradient norm", func(_ sweep.Result, s *job.Spec) string { return fmt.Sprint(s.MaxGradNorm) }},
	{"source and target tokens", func(_ sweep.Result, s *job.Spec) string {
		return fmt.Sprintf("%d, %d", s.MaxSourceLength, s.MaxTargetLength)
	}},
}

// maxValues limits the number of values listed per setting.
const maxValues = 16

// settingsTable lists the distinct resolved values of each setting.
func settingsTable(results []sweep.Result) *table {
	t := &table{Head: []string{"setting", "values"}, Texts: 2, Groups: []group{{}}}
	for _, line := range shownSettings {
		var values []string
		for _, r := range results {
			if r.Settings == nil {
				continue
			}
			if v := line.of(r, r.Settings); !slices.Contains(values, v) {
				values = append(values, v)
			}
		}
		text := strings.Join(values, "; ")
		if len(values) > maxValues {
			text = fmt.Sprintf("%s; and %d more", strings.Join(values[:maxValues], "; "), len(values)-maxValues)
		}
		if len(values) > 0 {
			t.Groups[0].Rows = append(t.Groups[0].Rows, []string{line.name, text})
		}
	}
	return t
}

// inRung appends the halving rung to value, except for full-budget runs.
func inRung(r sweep.Result, value string) string {
	if r.Rung == 0 {
		return value
	}
	return fmt.Sprintf("%s in rung %d", value, r.Rung)
}

// shortDigest is the first 12 digits of a digest.
func shortDigest(digest string) string { return digest[:min(12, len(digest))] }

// halvingSection lists the budgets and scores of each bracket's candidates by rung.
func halvingSection(g sweep.Grid, results []sweep.Result) section {
	t := &table{
		Head: []string{"task", "candidate", "rung", "budget", "score"}, Texts: 2, Groups: []group{{}},
	}
	byKey := map[string]sweep.Result{}
	for _, r := range results {
		byKey[r.Key] = r
	}
	for _, c := range g.Brackets() {
		for _, r := range g.RungsOf(c, byKey) {
			rung := fmt.Sprint(r.Number)
			if r.Number == 0 {
				rung = "last"
			}
			for _, s := range r.Standings {
				score := "–"
				if s.Done {
					score = percent(s.Score)
				}
				t.Groups[0].Rows = append(t.Groups[0].Rows,
					[]string{c.Task, candidateName(c, s.Prompt), rung, g.Budget(r.Number), score})
			}
		}
	}
	return section{
		Title: "Successive halving",
		Text: fmt.Sprintf("The best 1/%d of a method's candidates advance to the next rung (Jamieson and Talwalkar "+
			"2016), by the mean score over %s. The tables below include only full-budget runs.",
			g.Halving.Eta, format.Count(len(g.Seeds), "seed")),
		Table: t,
	}
}

// candidateName returns a candidate's display name.
func candidateName(c sweep.Bracket, p sweep.Prompt) string {
	text := methodName(c.Method)
	if p.Length > 0 {
		text += fmt.Sprintf(", c = %d", p.Length)
	}
	if p.Bottleneck > 0 {
		text += fmt.Sprintf(", b = %d", p.Bottleneck)
	}
	if p.LR > 0 {
		text += fmt.Sprintf(", lr = %g", p.LR)
	}
	if c.Shots > 0 {
		text += fmt.Sprintf(", %d shots", c.Shots)
	}
	if c.Model != "" {
		text += ", " + modelName(c.Model)
	}
	return text
}

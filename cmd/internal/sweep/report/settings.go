package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator/job"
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
	{"epochs", func(_ sweep.Result, s *job.Spec) string {
		if s.Steps != int64(s.Epochs)*s.StepsPerEpoch {
			return "by steps"
		}
		return fmt.Sprint(s.Epochs)
	}},
	{"steps", func(_ sweep.Result, s *job.Spec) string {
		if s.Steps == int64(s.Epochs)*s.StepsPerEpoch {
			return "by epochs"
		}
		return fmt.Sprint(s.Steps)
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

// shortDigest is the first 12 digits of a digest.
func shortDigest(digest string) string { return digest[:min(12, len(digest))] }

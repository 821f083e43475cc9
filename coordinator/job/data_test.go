package job_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fixture"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
)

// TestMixtureTrainsOnAllTasks: an epoch of a mixture sees the examples of each task.
func TestMixtureTrainsOnAllTasks(t *testing.T) {
	j := fixture.Load(t, func(s *job.Settings) {
		s.Task = "cb, RTE"
		s.Shots = 10
		s.BatchSize = 5
	})
	spec := j.Spec
	assert.Equal(t, "cb,rte", spec.Task)
	assert.Equal(t, "proportional", spec.Mixture)
	assert.Equal(t, 1<<18, spec.MixtureLimit)
	assert.Equal(t, 20, spec.TrainExamples)
	assert.Equal(t, int64(4), spec.StepsPerEpoch)

	seen := map[string]int{}
	for step := ids.Step(1); step <= 4; step++ {
		for _, id := range j.Plan(step).IDs {
			task, _, _ := strings.Cut(id, ":")
			seen[task]++
			seen[id]++
		}
	}
	assert.Equal(t, 10, seen["cb"])
	assert.Equal(t, 10, seen["rte"])
	assert.Len(t, seen, 22)

	labels, err := j.Labels()
	want := lookup(t, "cb").Labels(dataset.DPT)
	require.NoError(t, err)
	assert.Equal(t, strings.Join(want, " "), strings.Join(labels, " "))
}

// TestMixtureIsEvaluatedOnAllTasks: the score of a mixture is the mean of its tasks' scores.
func TestMixtureIsEvaluatedOnAllTasks(t *testing.T) {
	j := fixture.Load(t, func(s *job.Settings) { s.Task = "cb,rte" })
	cb, rte := j.Eval.Splits[0], j.Eval.Splits[1]
	firstRTE := j.Eval.Examples(len(cb.Eval), len(cb.Eval)+1)[0].Id
	n := j.Spec.EvalExamples
	assert.Equalf(t, len(cb.Eval)+len(rte.Eval), n, "want %d of cb and %d of rte", len(cb.Eval), len(rte.Eval))
	assert.True(t, strings.HasPrefix(j.Eval.All()[0].ID, "cb:"))
	assert.Equal(t, "rte:val.jsonl:1", firstRTE)

	// Predict a constant for CB and the correct labels for RTE.
	texts := make([]string, j.Eval.Len())
	for i, e := range j.Eval.All() {
		texts[i] = "0"
		if i >= len(cb.Eval) {
			texts[i] = e.Target
		}
	}

	metrics, score, err := j.Eval.Score(texts)
	require.NoError(t, err)
	want, err := cb.Score(texts[:len(cb.Eval)])
	require.NoError(t, err)
	var names []string
	for _, m := range metrics {
		names = append(names, m.Name)
	}
	assert.Equal(t, "cb.accuracy cb.f1_macro rte.accuracy", strings.Join(names, " "))

	right, _ := metrics.Metrics().Get("rte.accuracy")
	assert.Equal(t, 100.0, right)
	assert.Equal(t, (want.Primary()+100)/2, score)
}

func TestMixtureSettings(t *testing.T) {
	two := fixture.Load(t, func(s *job.Settings) { s.Task = "cb,rte" })
	one := fixture.Load(t, func(s *job.Settings) { s.Task = "rte" })
	assert.Empty(t, one.Spec.Mixture, "a single task is treated as a mixture")
	assert.NotEqual(t, two.Spec.TrainDigest, one.Spec.TrainDigest, "a single task is treated as a mixture")
	assert.NotContains(t, one.Eval.All()[0].ID, ":", "a single task is treated as a mixture")

	equal := fixture.Load(t, func(s *job.Settings) {
		s.Task = "cb,rte"
		s.Mixture = "equal"
	})
	assert.Equal(t, "equal", equal.Spec.Mixture)
	assert.Zero(t, equal.Spec.MixtureLimit)

	limited := fixture.Load(t, func(s *job.Settings) {
		s.Task = "cb,rte"
		s.MixtureLimit = 8
		s.BatchSize = 4
	})
	assert.Equal(t, int64(4), limited.Spec.StepsPerEpoch, "want 4 for 8 examples of each")
}

func lookup(t *testing.T, name string) dataset.Task {
	t.Helper()
	task, err := dataset.Lookup(name)
	require.NoError(t, err)
	return task
}

func TestMixtureRefuses(t *testing.T) {
	for want, change := range map[string]func(s *job.Settings){
		`duplicate task rte in "rte,cb,RTE"`: func(s *job.Settings) { s.Task = "rte,cb,RTE" },
		`unknown task "squad"`:               func(s *job.Settings) { s.Task = "rte,squad" },
		"mixture: half, want one of proportional": func(s *job.Settings) {
			s.Task = "rte,cb"
			s.Mixture = "half"
		},
		"mixture: equal, want several tasks": func(s *job.Settings) { s.Mixture = "equal" },
	} {
		_, err := fixture.TryLoad(change)
		assert.ErrorContains(t, err, want)
	}
}

// The default lengths do not truncate the embedded data.
func TestDefaultsDoNotTruncate(t *testing.T) {
	for _, template := range []dataset.Template{dataset.DPT, dataset.T5} {
		s := job.PaperSettings()
		s.Task = strings.Join(dataset.Tasks(), ",")
		s.Template = string(template)
		j, err := job.Load(s, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		fits := func(text, flag string, limit int) {
			n := len(j.Tokenizer.Encode(text)) + 1
			assert.LessOrEqualf(t, n, limit, "template %s, of --%s: %s", template, flag, text)
		}

		for _, examples := range [][]dataset.Example{j.TrainExamples(), j.Eval.All()} {
			for _, e := range examples {
				fits(e.Source, "max-source-length", s.MaxSourceLength)
				fits(e.Target, "max-target-length", s.MaxTargetLength)
				for _, a := range e.Answers {
					fits(a, "max-target-length", s.MaxTargetLength)
				}
			}
		}
	}
}

package job_test

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/modeltest"
)

func TestInvalidAdapterSettings(t *testing.T) {
	for want, edit := range map[string]func(*job.Settings){
		"lm with method ft": func(s *job.Settings) {
			s.Head = job.HeadLinear
			s.HeadLR = 0.005
			modeltest.SetMethod(&s.Options, adapter.MethodFull)
		},
		"lm for several tasks": func(s *job.Settings) {
			s.Head = job.HeadLinear
			s.HeadLR = 0.005
			s.Task = "cb,rte"
		},
		"generates text": func(s *job.Settings) {
			modeltest.SetMethod(&s.Options, adapter.MethodHead)
			s.Task = "record"
		},
		"trains nothing else": func(s *job.Settings) {
			modeltest.SetMethod(&s.Options, adapter.MethodHead)
			s.Head = job.HeadLM
		},
		"without a linear head": func(s *job.Settings) { s.ClassWeights = "balanced" },
		"the method is lora":    func(s *job.Settings) { s.LoRARank = 4 },
		`module "q_proj"`: func(s *job.Settings) {
			modeltest.SetMethod(&s.Options, adapter.MethodLoRA)
			s.LoRATargets = "q_proj"
		},
	} {
		s := job.PaperSettings()
		edit(&s)
		_, err := job.Load(s, slog.Default())
		assert.ErrorContains(t, err, want)
	}
}

func TestHeadIsFittedOnDistinctExamplesWithBalancedWeights(t *testing.T) {
	s := job.PaperSettings()
	s.Task = "cb"
	s.Shots = 50
	s.Head = job.HeadLinear
	s.HeadLR = 0.005
	s.ClassWeights = "balanced"
	j, err := job.Load(s, slog.Default())
	require.NoError(t, err)
	ids := slices.Compact(slices.Sorted(slices.Values(j.Plan(1).IDs)))
	assert.Lenf(t, ids, s.Shots, "step 1 has %d distinct examples", len(ids))

	var totals [3]float64
	for _, mb := range j.Plan(1).Micro {
		for _, e := range mb.Examples {
			totals[e.Target[0]] += j.Spec.Head.ClassWeights[e.Target[0]]
		}
	}
	for class, got := range totals {
		assert.InDeltaf(t, float64(s.Shots)/3, got, 1e-9, "class %d has a total weight of %v", class, got)
	}
}

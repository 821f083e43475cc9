package launch

import (
	"cmp"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/modeltest"
)

// TestBaselines compares the untuned baseline of a prompt with a new LoRA adapter, which leaves the
// model unchanged, and checks that clients and the output directory report the same baselines.
func TestBaselines(t *testing.T) {
	testutil.Extended(t)
	testutil.Watchdog(t)
	train := func(method, template string) (res *coordinator.Result, last *coordpb.Job) {
		s := job.PaperSettings()
		s.Task = "cb"
		modeltest.SetMethod(&s.Options, method)
		s.Template = template
		s.Steps = 1
		s.BatchSize = 2
		s.PromptLength = 2
		s.MaxSourceLength = 32
		s.EvalFirst = true
		s.EvalUntuned = true
		res, err := Run(t.Context(), Config{
			Config:   coordinator.Config{Settings: s, Out: t.TempDir()},
			OnUpdate: func(u *coordpb.JobUpdate) { last = cmp.Or(u.Job, last) },
		})
		require.NoError(t, err)
		return res, last
	}

	lora, _ := train("lora", "t5")
	prompt, reported := train("dpt", "paper")
	got := prompt.Untuned
	want := lora.Evaluations[0]
	assert.InDelta(t, want.Loss, got.Loss, 1e-5*want.Loss, "untuned model")
	assert.Equal(t, want.Metrics, got.Metrics, "untuned model")

	majority, err := json.Marshal(prompt.Majority)
	require.NoErrorf(t, err, "got the majority baseline %s", majority)
	require.NotEmptyf(t, prompt.Majority, "got the majority baseline %s", majority)

	recorded, err := outputs.ReadJob(prompt.Out)
	require.NoError(t, err)
	for name, j := range map[string]*coordpb.Job{"client": reported, "job.json": recorded} {
		assert.JSONEq(t, string(majority), string(j.Majority), name)
		assert.JSONEq(t, string(want.Metrics), string(j.Untuned), name)
	}
}

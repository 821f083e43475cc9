package local

import (
	"bytes"
	"cmp"
	"encoding/json"
	"math"
	"testing"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/jobview"
	"github.com/dptune/dpt/coordinator/outputs"
)

// TestBaselines compares the untuned baseline of a prompt with a new LoRA adapter, which leaves the
// model unchanged, and checks that clients and the output directory report the same baselines.
func TestBaselines(t *testing.T) {
	train := func(method, template string) (res *coordinator.Result, last *coordpb.Job) {
		s := job.DefaultSettings()
		s.Task, s.Method, s.Template, s.Steps, s.BatchSize, s.PromptLength = "cb", method, template, 1, 2, 2
		s.MaxSourceLength, s.EvalFirst, s.EvalUntuned = 32, true, true
		res, err := Train(t.Context(), Config{
			Config:   coordinator.Config{Settings: s, Out: t.TempDir()},
			OnUpdate: func(u *coordpb.JobUpdate) { last = cmp.Or(u.Job, last) },
		})
		if err != nil {
			t.Fatal(err)
		}
		return res, last
	}
	lora, _ := train("lora", "t5")
	prompt, reported := train("dpt", "paper")
	got, want := prompt.Untuned, lora.Evaluations[0]
	if math.Abs(got.Loss-want.Loss) > 1e-5*want.Loss || !bytes.Equal(got.Metrics, want.Metrics) {
		t.Errorf("untuned model: got loss %v and %s, want %v and %s", got.Loss, got.Metrics, want.Loss, want.Metrics)
	}

	majority, err := json.Marshal(prompt.Majority)
	if err != nil || len(prompt.Majority) == 0 {
		t.Fatalf("got the majority baseline %s, %v; want metrics", majority, err)
	}
	recorded, err := outputs.ReadJob(prompt.Out)
	if err != nil {
		t.Fatal(err)
	}
	text := jobview.Baselines(&coordpb.Job{Majority: majority, Untuned: want.Metrics})
	for name, j := range map[string]*coordpb.Job{"client": reported, "job.json": recorded} {
		if got := jobview.Baselines(j); got != text {
			t.Errorf("%s: got %q, want %q", name, got, text)
		}
	}
}

package dryrun

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/modeltest"
)

// tinyModel is the directory of the model that is measured.
var tinyModel string

func TestMain(m *testing.M) { modeltest.Main(m, &tinyModel) }

func TestRun(t *testing.T) {
	s := job.DefaultSettings()
	s.Model, s.Task, s.BatchSize, s.MicroBatch = tinyModel, "cb", 4, 2
	s.PromptLength, s.MaxTargetLength = 5, 4
	s.Steps, s.EvalEvery, s.EvalFirst = 50, 20, true
	e, err := Run(t.Context(), s, model.Options{Device: model.CPU}, 0, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	// Evaluations are due at steps 0, 20, 40 and 50.
	if e.Steps != 50 || e.Evaluations != 4 || e.StepTime <= 0 || e.EvalTime <= 0 {
		t.Errorf("found %+v, want 50 steps and 4 evaluations that take time", e)
	}
	var out strings.Builder
	if err := e.Print(&out); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"50 of 4 examples", "4, of 1024 examples", "% of the time", "Total:"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("missing %q in\n%s", want, out.String())
		}
	}

	s.EvalEvery, s.EvalFirst = -1, false
	if e, err = Run(t.Context(), s, model.Options{Device: model.CPU}, 0, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	if e.Evaluations != 0 || e.Evaluating() != 0 {
		t.Errorf("without evaluation: found %d of them, %v", e.Evaluations, e.Evaluating())
	}
	s.Method = adapter.MethodFull
	_, err = Run(t.Context(), s, model.Options{}, 0, slog.New(slog.DiscardHandler))
	if err == nil || !strings.Contains(err.Error(), "does not support --method ft") {
		t.Errorf("full fine-tuning: %v", err)
	}
}

package dryrun

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/modeltest"
)

// tinyModel is the directory of the model that is measured.
var tinyModel string

func TestMain(m *testing.M) { modeltest.Main(m, &tinyModel) }

func TestRun(t *testing.T) {
	s := job.PaperSettings()
	s.Task = "cb"
	s.BatchSize = 4
	s.MicroBatch = 2
	s.Model = tinyModel
	s.PromptLength = 5
	s.MaxTargetLength = 4
	s.Steps = 50
	s.EvalEvery = 20
	s.EvalFirst = true
	e, err := Run(t.Context(), s, model.Options{Device: model.CPU}, 0, slog.New(slog.DiscardHandler))
	require.NoError(t, err)

	// Evaluations are due at steps 0, 20, 40 and 50.
	assert.Equal(t, int64(50), e.Steps)
	assert.Equal(t, int64(4), e.Evaluations)
	assert.Positive(t, e.StepTime)
	assert.Positive(t, e.EvalTime, "want 50 steps and 4 evaluations that take time")

	var out strings.Builder
	require.NoError(t, e.Print(&out))
	for _, want := range []string{"50 of 4 examples", "4, of 1024 examples", "% of the time", "Total:"} {
		assert.Contains(t, out.String(), want)
	}

	s.EvalEvery = -1
	s.EvalFirst = false
	e, err = Run(t.Context(), s, model.Options{Device: model.CPU}, 0, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	assert.Zero(t, e.Evaluations, "without evaluation")
	assert.Zero(t, e.Evaluating(), "without evaluation")

	modeltest.SetMethod(&s.Options, adapter.MethodFull)
	_, err = Run(t.Context(), s, model.Options{}, 0, slog.New(slog.DiscardHandler))
	assert.ErrorContains(t, err, "does not support --method ft", "full fine-tuning")
}

func TestStatesWhetherGradientsAreRounded(t *testing.T) {
	for rounds, want := range map[bool]string{
		false: "Gradients:   exact\n",
		true:  "Gradients:   rounded to reduce the traffic; pass --exact-gradients",
	} {
		e := Estimate{Spec: job.Spec{RoundsGradients: rounds}}
		var out strings.Builder
		require.NoError(t, e.Print(&out))
		assert.Contains(t, out.String(), want)
	}
}

func TestAdviceReducesEvaluationToAQuarter(t *testing.T) {
	e := Estimate{
		Spec: job.Spec{Task: "cb", EvalExamples: 3000}, Steps: 90, StepTime: time.Second,
		Evaluations: 2, EvalExamples: 6000, EvalTime: 300 * time.Second,
	}

	var out strings.Builder
	require.NoError(t, e.Print(&out))
	assert.Contains(t, out.String(), "--max-eval-samples 150 ", "2 evaluations of 150 examples take 30 of 120 seconds")

	e.Steps = 3
	assert.Contains(t, e.advice(), "--max-eval-samples 100 ", "fewer examples cannot choose the best state")

	e.Steps = 100
	e.Evaluations = 100
	e.EvalExamples = 300_000
	assert.Contains(t, e.advice(), "--eval-every 50 ", "a few-shot job evaluates after every step")
}

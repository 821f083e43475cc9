package sweep

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
)

func TestRunOfAnotherNameLeavesTheMethodItsCurrentMeaning(t *testing.T) {
	newRun := func(method, layers string) *Trial {
		r := &Trial{Name: method, Point: Point{"method": method, "seed": "42"}, Settings: job.PaperSettings()}
		r.Settings.Seed = 42
		r.Settings.PromptLayers = layers
		return r
	}
	perLayer := newRun("per-layer-dpt", "all")
	former := &run.Run{
		Choices: run.Choices(newRun("dpt", "all").Point), Settings: new(perLayer.Settings), Spec: job.Spec{Seed: 42},
	}
	trained := []trainedRun{{Run: former, Name: perLayer.Name}}

	repeated := newRun("dpt", "input")
	changes, _ := matchTrainedRuns([]*Trial{repeated}, trained)
	assert.Len(t, changes, 1)
	assert.Equal(t, perLayer.Name, repeated.Name)

	beside := newRun("dpt", "input")
	changes, _ = matchTrainedRuns([]*Trial{beside, perLayer}, trained)
	assert.Empty(t, changes)
	assert.Equal(t, "input", beside.Settings.PromptLayers)
}

func TestRunThatHasNotBegunGetsTheDefaultsOfItsMethodsRuns(t *testing.T) {
	settings := func(method string, length int, norm float64) job.Settings {
		s := job.PaperSettings()
		s.Method = method
		s.PromptLength = length
		s.MaxGradNorm = norm
		return s
	}
	changes := []change{{current: settings("pt", 4, 0.01), recorded: settings("pt", 4, 1)}}

	longer := &Trial{Settings: settings("pt", 8, 0.01)}
	require.NoError(t, longer.keepDefaults(changes))
	assert.Equal(t, settings("pt", 8, 1), longer.Settings)

	otherMethod := &Trial{Settings: settings("dpt", 8, 0.01)}
	require.NoError(t, otherMethod.keepDefaults(changes))
	assert.Equal(t, settings("dpt", 8, 0.01), otherMethod.Settings)

	dependent := &Trial{Settings: settings("pt", 8, 0.02)}
	assert.ErrorContains(t, dependent.keepDefaults(changes), "the default of max_grad_norm has changed")
}

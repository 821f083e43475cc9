package sweepcmd

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator/job"
)

func TestRunOfAnotherNameLeavesTheMethodItsCurrentMeaning(t *testing.T) {
	newRun := func(method, layers string) *run {
		r := &run{name: method, point: sweep.Point{"method": method, "seed": "42"}, settings: job.PaperSettings()}
		r.settings.Seed = 42
		r.settings.PromptLayers = layers
		return r
	}
	perLayer := newRun("per-layer-dpt", "all")
	formerFlags := newRun("dpt", "all").point.String()
	trained := []trainedRun{{name: perLayer.name, settings: perLayer.settings, points: []string{formerFlags}}}

	repeated := newRun("dpt", "input")
	assert.True(t, matchTrainedRuns([]*run{repeated}, trained))
	assert.Equal(t, perLayer.name, repeated.name)

	beside := newRun("dpt", "input")
	assert.False(t, matchTrainedRuns([]*run{beside, perLayer}, trained))
	assert.Equal(t, "input", beside.settings.PromptLayers)
}

package settings_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/settings"
	"github.com/dptune/dpt/internal/testutil"
)

// pairs returns a request for the standard recipe on splits of the given sizes.
func pairs(t *testing.T, sizes map[string]int) settings.Request {
	dir := t.TempDir()
	for split, n := range sizes {
		testutil.WriteFile(t, filepath.Join(dir, split+".csv"), []byte("source,target\n"+strings.Repeat("a,b\n", n)))
	}
	return settings.Request{Recipe: settings.Standard, Task: "pairs", Data: dir}
}

func TestDefaultBudgetFollowsTheData(t *testing.T) {
	for name, c := range map[string]struct {
		examples, batchSize int
		steps, stopAfter    int64
	}{
		"few examples":              {20, 16, 200, 2},
		"a large batch":             {1000, 256, 200, 4},
		"ten epochs":                {1600, 16, 1000, 100},
		"the step limit":            {2000, 1, 10_000, 2000},
		"an epoch beyond the limit": {10_500, 1, 10_500, 10_500},
	} {
		request := pairs(t, map[string]int{"train": c.examples, "val": 600})
		request.BatchSize = c.batchSize
		spec := load(t, loadSettings(t, request)).Spec

		assert.Equal(t, c.steps, spec.Steps, name)
		assert.Equal(t, c.steps/10, spec.EvalEvery, name)
		assert.Equal(t, c.stopAfter, spec.StopAfter, name)
		assert.Equal(t, 3, spec.Patience, name)
	}
}

func TestDefaultBudgetReadsAllOfAMixture(t *testing.T) {
	request := settings.Request{Recipe: settings.Standard, Task: "rte,cb", MixtureLimit: 2, BatchSize: 4}
	spec := load(t, loadSettings(t, request)).Spec
	assert.EqualValues(t, 256, spec.Steps, "each step reads 2 of the 512 examples of RTE")
}

func TestDefaultBudgetWithoutValidation(t *testing.T) {
	spec := load(t, loadSettings(t, pairs(t, map[string]int{"train": 20}))).Spec
	assert.EqualValues(t, 200, spec.Steps)
	assert.Zero(t, spec.Patience)
}

func TestDefaultBudgetCanBeExtended(t *testing.T) {
	request := pairs(t, map[string]int{"train": 20, "val": 5})
	s := loadSettings(t, request)
	first := load(t, s).Spec

	require.NoError(t, s.Extend(first, first.Steps, 400, 0))
	extended := load(t, s).Spec
	assert.Zero(t, extended.Patience)
	assert.NoError(t, job.CheckResume(first.Canonical(), extended))

	request.Steps = 400
	assert.Equal(t, extended, load(t, loadSettings(t, request)).Spec, "a repeated command extends it alike")
}

func TestDefaultDPTIsLowRank(t *testing.T) {
	for _, length := range []int{0, 2, 10, 100} {
		spec := load(t, loadSettings(t, settings.Request{Recipe: settings.Standard, PromptLength: length})).Spec
		assert.Less(t, spec.Parameters, spec.PromptLength*spec.Dim, "length %d", length)
	}
}

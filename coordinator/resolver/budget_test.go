package resolver_test

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/modeltest"
)

// pairs returns a request for the standard recipe on splits of the given sizes.
func pairs(t *testing.T, sizes map[string]int) resolver.Request {
	dir := t.TempDir()
	for split, n := range sizes {
		rows := []byte("source,target\n")
		for i := range n {
			rows = fmt.Appendf(rows, "%s input number %05d,b\n", split, i)
		}
		testutil.WriteFile(t, filepath.Join(dir, split+".csv"), rows)
	}
	return resolver.Request{Recipe: resolver.Standard, Task: "pairs", Data: dir}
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
		request := pairs(t, map[string]int{"train": c.examples, "val": 100})
		request.BatchSize = c.batchSize
		spec := load(t, loadSettings(t, request)).Spec

		assert.Equal(t, c.steps, spec.Steps, name)
		assert.Equal(t, c.steps/10, spec.EvalEvery, name)
		assert.Equal(t, c.stopAfter, spec.StopAfter, name)
		assert.Equal(t, 3, spec.Patience, name)
	}
}

func TestDefaultBudgetReadsAllOfAMixture(t *testing.T) {
	request := resolver.Request{Recipe: resolver.Standard, Task: "rte,cb", MixtureLimit: 2, BatchSize: 4}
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
		spec := load(t, loadSettings(t, resolver.Request{Recipe: resolver.Standard, PromptLength: length})).Spec
		assert.Less(t, spec.Parameters, spec.PromptLength*spec.Dim, "length %d", length)
	}
}

// An example of these rows takes 0.64 times as long to evaluate as to train on.
func TestEvaluationTakesAQuarterOfTheTime(t *testing.T) {
	request := pairs(t, map[string]int{"train": 64, "val": 3000})
	for _, steps := range []int64{0, 40, 100, 1000, 10_000} {
		request.Steps = steps
		j := load(t, loadSettings(t, request))

		_, examples := j.EvalWorkload()
		evaluating := 0.64 * float64(examples)
		training := float64(j.Spec.Steps) * float64(j.Spec.BatchSize)
		if steps < 10_000 { // The two reported scores cover the whole split whatever that costs.
			evaluating -= 0.64 * 2 * 3000
		}
		assert.LessOrEqual(t, evaluating/(evaluating+training), 0.26, "%d steps", steps)
		assert.Equal(t, 3000, j.Spec.EvalExamples, "%d steps", steps)
		assert.Equal(t, steps == 40, j.DominantEvalExamples > 0, "%d steps", steps)
		assert.Equal(t, 100, j.UntunedSample.Len(), "%d steps", steps)
	}
}

// classes returns a request to rank the given number of labels with the model's own head.
func classes(t *testing.T, labels int) resolver.Request {
	dir := t.TempDir()
	for split, n := range map[string]int{"train": 640, "val": 3000} {
		rows := []byte("text,label\n")
		for i := range n {
			rows = fmt.Appendf(rows, "%s input number %05d,topic %02d\n", split, i, i%labels)
		}
		testutil.WriteFile(t, filepath.Join(dir, split+".csv"), rows)
	}
	columns := &resolver.Columns{Text: []string{"text"}, Label: "label"}
	request := resolver.Request{Model: modeltest.Dir(t), Data: dir, Columns: columns, Steps: 10_000}
	request.Head = "lm"
	return request
}

func TestBudgetCountsEveryRankedLabel(t *testing.T) {
	few := load(t, loadSettings(t, classes(t, 2)))
	_, examples := few.EvalWorkload()
	assert.Greater(t, examples, int64(30_000))
	assert.NotNil(t, few.Untuned)

	s := loadSettings(t, classes(t, 64))
	many := load(t, s)
	_, examples = many.EvalWorkload()
	assert.Less(t, examples, int64(6000))
	assert.Nil(t, many.Untuned)

	require.NoError(t, s.Extend(many.Spec, many.Spec.Steps, 100_000, 0))
	assert.NotNil(t, load(t, s).Untuned, "a new job of that length")
	s.KeepEvalSamples(many.Spec.Canonical())
	assert.NoError(t, job.CheckResume(many.Spec.Canonical(), load(t, s).Spec))
}

func TestBudgetCountsTheRowsThatAreEvaluated(t *testing.T) {
	sampleWith := func(row func(i int) string) int {
		request := pairs(t, map[string]int{"train": 64})
		request.Steps = 3000
		rows := "source,target\n"
		for i := range 3000 {
			rows += row(i)
		}
		testutil.WriteFile(t, filepath.Join(request.Data, "val.csv"), []byte(rows))
		_, examples := load(t, loadSettings(t, request)).EvalWorkload()
		return int(examples)
	}

	plain := sampleWith(func(i int) string { return fmt.Sprintf("input number %05d,b\n", i) })
	long := sampleWith(func(i int) string { return fmt.Sprintf("%060d,b\n", i) })
	assert.Less(t, long, plain*2/3, "longer rows than in training")

	references := sampleWith(func(i int) string { return fmt.Sprintf("input number %05d,%d\n", i/5, i%5) })
	assert.Less(t, references, plain*11/10, "five rows for each input")
}

func TestMaxEvalSamples(t *testing.T) {
	request := pairs(t, map[string]int{"train": 20, "val": 300})
	request.Steps = 2
	for name, c := range map[string]struct {
		limit    int
		interval *int64
		want     int
	}{
		"all":                    {limit: 0, want: 300},
		"a few":                  {limit: 7, want: 7},
		"almost all":             {limit: 290, want: 290},
		"more than there are":    {limit: 1000, want: 300},
		"an interval":            {interval: new(int64(1)), want: 300},
		"an interval with a few": {interval: new(int64(1)), limit: 7, want: 7},
	} {
		request.MaxEvalSamples = c.limit
		request.EvalEvery = c.interval
		j := load(t, loadSettings(t, request))

		assert.Equal(t, c.want, j.Eval.Len(), name)
		assert.Equal(t, c.want, j.Untuned.Len(), name)
		assert.Equal(t, c.want, j.Spec.EvalExamples, name)
	}
}

func TestExtendedJobKeepsItsSample(t *testing.T) {
	request := pairs(t, map[string]int{"train": 20, "val": 3000})
	request.Steps = 100
	s := loadSettings(t, request)
	first := load(t, s).Spec
	require.Positive(t, first.EvalSample)

	repeated := s
	repeated.KeepEvalSamples(first.Canonical())
	assert.Equal(t, first, load(t, repeated).Spec)

	require.NoError(t, s.Extend(first, first.Steps, 5000, 0))
	s.KeepEvalSamples(first.Canonical())
	assert.NoError(t, job.CheckResume(first.Canonical(), load(t, s).Spec))
}

func TestResumedJobKeepsTheIntervalOfAnotherBudget(t *testing.T) {
	request := pairs(t, map[string]int{"train": 20, "val": 3000})
	request.Steps = 100
	s := loadSettings(t, request)
	started := load(t, s).Spec
	started.EvalEvery--

	s.KeepEvalSamples(started.Canonical())
	assert.Equal(t, started, load(t, s).Spec)
}

func TestLongJobChoosesItsStateOnTheWholeSplit(t *testing.T) {
	request := pairs(t, map[string]int{"train": 20, "val": 3000})
	request.Steps = 10_000
	j := load(t, loadSettings(t, request))

	assert.Equal(t, 3000, j.Periodic.Len())
	assert.EqualValues(t, 1000, j.Spec.EvalEvery)
}

func TestPerLayerDPTOnSuperGLUEHasItsUsualSettings(t *testing.T) {
	for _, task := range []string{"rte", "record"} {
		s := loadSettings(t, resolver.Request{Recipe: resolver.Standard, Task: task, PromptLayers: "all"})

		assert.Equal(t, "muon", s.Optimizer, task)
		assert.Equal(t, 32, s.PromptLength, task)
		assert.Equal(t, 16, s.Bottleneck, task)
		assert.Equal(t, 0.1, s.LR, task)
	}
}

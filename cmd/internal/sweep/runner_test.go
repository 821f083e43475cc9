package sweep

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
)

func TestRunner(t *testing.T) {
	t.Parallel()
	g, err := Preset("short", []string{""})
	require.NoError(t, err)
	share(t, &g, resolver.Request{BatchSize: 8})
	dir := t.TempDir()
	bad := g.Runs()[7]
	q := &fakeQueue{fails: "x." + bad.Key()}

	// Another sweep's jobs are in the queue too.
	require.NoError(t, q.Submit(context.Background(), "other", job.Settings{}))
	want := "1 of 36 runs have no result; the first: " + bad.Key() + " is failed: no such data"
	err = runSweep(t, q, g, "x.", dir)
	assert.ErrorContains(t, err, want)

	r := mustRead(t, dir, 35)[0]
	assert.Equal(t, 60.0, r.Score)
	assert.Equal(t, int64(5), r.BestStep)
	assert.Equal(t, int64(10), r.Steps)
	assert.Equal(t, 60.0, r.Headline())
	assert.Equal(t, 3, r.Evaluations[0].Probe.Rank)
	assert.Equal(t, int64(r.PromptLength), r.Parameters)

	for name, s := range q.settings {
		if name != "other" {
			assert.Equalf(t, 8, s.BatchSize, "job %s", name)
			assert.NotEmptyf(t, s.Method, "job %s", name)
			assert.NotZerof(t, s.Seed, "job %s, want the run's on top of the shared ones", name)
		}
	}

	// The next call tries the failed run again, and no other.
	before := len(q.jobs)
	assert.NoError(t, runSweep(t, q, g, "x.", dir))
	require.Len(t, q.jobs, before+1)
	assert.Equal(t, "x."+bad.Key()+".2", q.jobs[before].Name, "want one more attempt of the failed run")

	mustRead(t, dir, 36)
}

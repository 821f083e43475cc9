package rundir

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/internal/testutil"
)

func TestReadWhileAnUnreachableCoordinatorLoads(t *testing.T) {
	r := Reader{Dir: t.TempDir()}
	withdraw, err := endpoints.Announce(r.Dir, []string{"127.0.0.1:1"}, "")
	require.NoError(t, err)
	defer withdraw()

	_, err = r.Read(t.Context())
	assert.ErrorContains(t, err, "has not started its job yet")
	assert.NotErrorIs(t, err, ErrNoRuns, "that error is permanent")
}

func TestReadKilledRun(t *testing.T) {
	r := Reader{Dir: t.TempDir()}
	_, err := r.Read(t.Context())
	assert.ErrorIs(t, err, ErrNoRuns, "empty directory")

	dir := filepath.Join(r.Dir, "cb")
	require.NoError(t, os.Mkdir(dir, 0o755))
	testutil.WriteFile(t, filepath.Join(dir, "job.json"), []byte(`{"status":"running","step":1}`))
	testutil.WriteFile(t, filepath.Join(dir, "metrics.jsonl"), []byte(`{"step":1,"loss":2}`+"\n"))

	s, err := r.Read(t.Context())
	require.NoError(t, err)
	require.Equal(t, outputs.Stopped, s.Latest().GetStatus())

	_, err = client.CurrentState(t.Context(), r.Service("rte"), &coordpb.WatchJob{})
	assert.Equal(t, codes.NotFound, status.Code(err), "unknown run")

	u, err := client.CurrentState(t.Context(), r.Service("cb"), &coordpb.WatchJob{})
	require.NoError(t, err)
	require.Len(t, u.Steps, 1)
	assert.Equal(t, 2.0, u.Steps[0].Loss)
}

func TestReadListsSweepsAndCorruptRunsAndFindsTheNewest(t *testing.T) {
	r := Reader{Dir: t.TempDir()}
	for i, name := range []string{"sweep/runs/one", "z", "a", "corrupt"} {
		path := filepath.Join(r.Dir, name, "job.json")
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		text := `{"status":"finished","job_id":"id"}`
		if name == "corrupt" {
			text = "{"
		}
		testutil.WriteFile(t, path, []byte(text))
		require.NoError(t, os.Chtimes(path, time.Time{}, time.Unix(int64(1+i), 0)))
	}
	require.NoError(t, sweep.Plan{Runs: []sweep.PlannedRun{{Name: "one"}}}.Write(filepath.Join(r.Dir, "sweep")))

	s, err := r.Read(t.Context())
	require.NoError(t, err)
	var got []string
	for _, j := range s.Jobs {
		got = append(got, j.Name+" "+j.Status)
	}
	assert.Equal(t, []string{"sweep/runs/one finished", "z finished", "a finished", "corrupt unreadable"}, got)
	assert.Equal(t, "a", s.Latest().Name)

	idOfA := func() string {
		u, err := client.CurrentState(t.Context(), r.Service("a"), &coordpb.WatchJob{})
		require.NoError(t, err)
		return u.Job.Id
	}
	before := idOfA()
	testutil.WriteFile(t, filepath.Join(r.Dir, "a", "job.json"), []byte(`{"status":"finished","job_id":"other"}`))
	assert.NotEqual(t, before, idOfA(), "another job has replaced the run")
}

func TestLatestPrefersTheRunningJob(t *testing.T) {
	s := Status{Jobs: []*coordpb.Job{
		{Name: "added seed", Status: coordpb.StatusRunning}, {Status: coordpb.StatusFinished},
		{Status: coordpb.StatusPending},
	}}
	assert.Equal(t, "added seed", s.Latest().Name)
}

func TestHistoryStaysEvenAndCurrent(t *testing.T) {
	var h History
	for step := range int64(50_000) {
		h.Add(&coordpb.JobUpdate{Job: &coordpb.Job{Step: step + 1}, Steps: []*coordpb.JobStep{{Step: step + 1}}})
	}
	assert.LessOrEqual(t, len(h.Steps), 2*defaultPoints+1)
	for after := int64(0); after < 50_000; after += 50 {
		require.NotEmpty(t, h.StepsIn(after, after+50), after)
	}

	h.Add(&coordpb.JobUpdate{Evaluations: []*coordpb.JobEvaluation{{Step: 9, Examples: 100, Sampled: true}}})
	whole := &coordpb.JobEvaluation{Step: 9, Examples: 500}
	h.Add(&coordpb.JobUpdate{Job: &coordpb.Job{Best: whole}})
	assert.Equal(t, []*coordpb.JobEvaluation{whole}, h.Evaluations)
}

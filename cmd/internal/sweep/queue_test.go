package sweep

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
)

// fakeQueue is a coordinator's queue that ends the first waiting job whenever its jobs are listed.
type fakeQueue struct {
	jobs     []*coordpb.Job
	settings map[string]job.Settings
	fails    string                     // name of the job that fails; "": none does
	score    func(job.Settings) float64 // The default score is 60.
}

func (q *fakeQueue) Submit(_ context.Context, name string, s job.Settings) error {
	if _, ok := q.settings[name]; ok {
		return nil
	}
	if q.settings == nil {
		q.settings = map[string]job.Settings{}
	}
	q.settings[name] = s
	q.jobs = append(q.jobs, &coordpb.Job{Id: "id-" + name, Name: name, Status: "queued"})
	return nil
}

func (q *fakeQueue) List(_ context.Context, names []string) (list []*coordpb.Job, err error) {
	if i := slices.IndexFunc(q.jobs, func(j *coordpb.Job) bool { return j.Status == "queued" }); i >= 0 {
		if err := q.end(q.jobs[i]); err != nil {
			return nil, err
		}
	}
	for _, j := range q.jobs {
		if slices.Contains(names, j.Name) {
			list = append(list, j)
		}
	}
	return list, nil
}

// end makes a job finish with one evaluation, or fail.
func (q *fakeQueue) end(j *coordpb.Job) error {
	if j.Name == q.fails {
		j.Status = "failed"
		j.Reason = "no such data"
		return nil
	}

	s := q.settings[j.Name]
	config := job.AdapterConfig{Method: s.Method}
	spec, err := json.Marshal(job.Spec{Task: s.Task, AdapterConfig: config, Parameters: s.PromptLength})
	if err != nil {
		return err
	}

	e := &coordpb.JobEvaluation{
		Step:    5,
		Score:   60,
		Loss:    0.5,
		Metrics: []byte(`{"accuracy":60}`),
		Probe:   []byte(`{"positive":1,"negative":2,"rank":3}`),
	}

	if q.score != nil {
		e.Score = q.score(s)
	}

	j.Status = "finished"
	j.Spec = spec
	j.Step = 10
	j.TotalSteps = int64(s.Epochs)
	j.Best = e
	j.Evaluations = []*coordpb.JobEvaluation{e}

	return nil
}

// runSweep runs the jobs that have no result in dir, and returns the runner's error.
func runSweep(t *testing.T, jobs Jobs, g Grid, prefix, dir string) error {
	t.Helper()
	results, err := Open(dir)
	require.NoError(t, err)
	defer results.Close()
	r := &Runner{Jobs: jobs, Grid: g, Prefix: prefix, Results: results, Logger: slog.New(slog.DiscardHandler)}
	return r.Run(context.Background())
}

// mustRead reads dir's results, of which there must be n.
func mustRead(t *testing.T, dir string, n int) []Result {
	t.Helper()
	list, err := Read(dir)
	require.NoError(t, err)
	require.Len(t, list, n)

	return list
}

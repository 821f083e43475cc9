package sweep

import (
	"encoding/json"
	"regexp"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
)

// Overview is how far a sweep has come.
type Overview struct {
	// Runs are all runs known by now, each as a job with the name Run.Key. Run n of the sweep is
	// Runs[n-1]: they are in the grid's order or, as halving finds its runs on the way, in that of
	// the results.
	Runs []*coordpb.Job
	// Total is the number of runs of the whole sweep, those included that halving has yet to find.
	Total int
	// SecondsLeft is an estimate for the runs without a result; 0 before the first result.
	SecondsLeft float64
}

// attempt is the end of the name of a run's second job, third, and so on.
var attempt = regexp.MustCompile(`\.[0-9]+$`)

// NewOverview puts together what the results tell of a sweep, and the jobs of its runs that have
// none yet. jobs are in the order of their queue, and may contain those of others; prefix is what
// the names of the sweep's jobs may begin with.
func NewOverview(g Grid, results []Result, jobs []*coordpb.Job, prefix string) *Overview {
	byKey := map[string]Result{}
	var runs []Run
	for _, r := range results {
		byKey[r.Key] = r
		if g.Halving != nil {
			runs = append(runs, r.Run)
		}
	}
	for _, r := range g.Due(byKey) {
		if _, done := byKey[r.Key()]; !done || g.Halving == nil {
			runs = append(runs, r)
		}
	}
	latest := map[string]*coordpb.Job{} // attempt at each run, by key
	for _, j := range jobs {
		latest[attempt.ReplaceAllString(strings.TrimPrefix(j.Name, prefix), "")] = j
	}

	o := &Overview{Total: g.Total()}
	var seconds float64 // of all results
	var running *coordpb.Job
	for _, r := range runs {
		key := r.Key()
		j := &coordpb.Job{Name: key, Status: string(fsm.Waiting)}
		if x, done := byKey[key]; done {
			j = x.job()
			seconds += x.Seconds
		} else if have := latest[key]; have != nil {
			j = proto.CloneOf(have)
			j.Name = key
			if j.Status == string(fsm.Running) {
				running = j
			}
		}
		o.Runs = append(o.Runs, j)
	}
	if n := len(results); n > 0 {
		left := o.Total - n
		if running.GetSecondsLeft() > 0 {
			left--
			o.SecondsLeft = running.SecondsLeft
		}
		o.SecondsLeft += float64(left) * seconds / float64(n)
	}
	return o
}

// Count is the number of runs of a status.
func (o *Overview) Count(s fsm.Status) (n int) {
	for _, j := range o.Runs {
		if j.Status == string(s) {
			n++
		}
	}
	return n
}

// job is the run as a job that has finished.
func (r Result) job() *coordpb.Job {
	j := &coordpb.Job{
		Id:          r.JobID,
		Name:        r.Key,
		Status:      string(fsm.Finished),
		Step:        r.Steps,
		TotalSteps:  r.Budget,
		StateDigest: r.StateDigest,
		Seconds:     r.Seconds,
	}
	// Both were read from JSON.
	j.Spec, _ = json.Marshal(r.Settings)
	metrics, _ := json.Marshal(r.Metrics)
	for _, e := range r.Evaluations {
		p := &coordpb.JobEvaluation{Step: e.Step, Score: e.Score, Loss: e.Loss}
		if e.Step == r.BestStep {
			p.Metrics, j.Best = metrics, p
		}
		j.Evaluations = append(j.Evaluations, p)
	}
	return j
}

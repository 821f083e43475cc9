package sweep

import (
	"encoding/json"
	"regexp"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// Overview summarizes the progress of a sweep.
type Overview struct {
	// Runs lists the runs as jobs named by Run.Key, in grid order.
	Runs []*coordpb.Job
	// Total is the number of runs.
	Total int
	// SecondsLeft estimates the remaining time. It is 0 until the first run finishes.
	SecondsLeft float64
}

// attempt matches the suffix of a resubmitted job.
var attempt = regexp.MustCompile(`\.[0-9]+$`)

// NewOverview combines a sweep's results with its unfinished jobs. jobs is in queue order and may
// include unrelated jobs. prefix is the optional prefix of the sweep's job names.
func NewOverview(g Grid, results []Result, jobs []*coordpb.Job, prefix string) *Overview {
	byKey := map[string]Result{}
	for _, r := range results {
		byKey[r.Key] = r
	}
	latest := map[string]*coordpb.Job{} // This holds the latest attempt of each run.
	for _, j := range jobs {
		key := attempt.ReplaceAllString(strings.TrimPrefix(j.Name, prefix), "")
		latest[key] = j
	}

	o := &Overview{Total: g.Total()}
	var seconds float64
	var running *coordpb.Job
	for _, r := range g.ShardRuns() {
		key := r.Key()
		j := &coordpb.Job{Name: key, Status: coordpb.StatusQueued}
		if result, done := byKey[key]; done {
			j = result.job()
			seconds += result.Seconds
		} else if have := latest[key]; have != nil {
			j = proto.CloneOf(have)
			j.Name = key
			if j.Status == coordpb.StatusRunning {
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

// Count returns the number of runs with the given status.
func (o *Overview) Count(status string) (n int) {
	for _, j := range o.Runs {
		if j.Status == status {
			n++
		}
	}
	return n
}

// job represents the result as a finished job.
func (r Result) job() *coordpb.Job {
	j := &coordpb.Job{
		Id:          r.JobID,
		Name:        r.Key,
		Status:      coordpb.StatusFinished,
		Step:        r.Steps,
		TotalSteps:  r.Budget,
		StateDigest: r.StateDigest,
		Seconds:     r.Seconds,
	}

	// Both values were decoded from JSON, so encoding cannot fail.
	j.Spec, _ = json.Marshal(r.Settings)
	metrics, _ := json.Marshal(r.Metrics)
	for _, e := range r.Evaluations {
		p := &coordpb.JobEvaluation{Step: e.Step, Score: e.Score, Loss: e.Loss}
		if e.Step == r.BestStep {
			j.Best = p
			p.Metrics = metrics
		}
		j.Evaluations = append(j.Evaluations, p)
	}

	return j
}

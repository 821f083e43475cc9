package dashboard

import (
	"bytes"
	"context"
	"encoding/json"
	"html/template"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/jobview"
)

const (
	// maxEvents bounds the events that a view keeps, and shownEvents those in its table.
	maxEvents, shownEvents = 2048, 100
	// shownEvaluations bounds the evaluations in a view's table.
	shownEvaluations = 100
	// shownJobs bounds the jobs in a view's table.
	shownJobs = 50
)

// view is what one browser shows. The templates read it; one goroutine owns it.
type view struct {
	Wanted string // the job that the address names; "" for the one that runs
	With   string // the job to compare with; "" for none

	Trouble     string       // why nothing new comes; "" if it does
	Job         *coordpb.Job // nil before the first
	Settings    []setting    // of Job
	Last        *coordpb.JobStep
	Evaluations []*coordpb.JobEvaluation
	Cluster     *coordpb.Cluster // nil while no leader tells
	Events      []*coordpb.ClusterEvent
	Other       *coordpb.Job         // that With names; nil if there is none
	Replicas    *coordpb.ReplicaList // nil for a coordinator that is alone

	now        time.Time          // to which the lanes go; it moves with each refresh
	list       *coordpb.JobList   // nil before the first
	otherSteps []*coordpb.JobStep // of Other, thinned
	otherTold  bool               // the browser has them
	sweeps     *sweeps
	fields     []string // that Job's prompt can be asked for
	canAsk     bool     // there is a service to ask
}

// setting is a row of the table of settings.
type setting struct{ Name, Value string }

// IsDigest reports whether the value is long and of interest to compare only.
func (s setting) IsDigest() bool { return strings.HasSuffix(s.Name, " digest") }

func (d *Dashboard) newView(r *http.Request) *view {
	return &view{
		Wanted: r.FormValue("job"),
		With:   r.FormValue("with"),
		now:    time.Now(),
		sweeps: &d.sweeps,
		canAsk: d.oracle.prompts.Load() != nil,
	}
}

// add takes in an update.
func (v *view) add(u *coordpb.JobUpdate) {
	if u.Job != nil {
		if u.Job.Id != v.Job.GetId() {
			v.Settings, v.fields, v.Last, v.Evaluations = nil, nil, nil, nil
		}
		v.Job = u.Job
		if len(u.Job.Spec) > 0 {
			v.Settings, v.fields = settingsOf(u.Job.Spec), fieldsOf(u.Job.Spec)
		}
	}
	if n := len(u.Steps); n > 0 {
		v.Last = u.Steps[n-1]
	}
	v.Evaluations = append(v.Evaluations, u.Evaluations...)
	if u.Cluster != nil {
		v.Cluster = u.Cluster
	}
	v.Events = append(v.Events, u.Events...)
	v.Events = v.Events[max(0, len(v.Events)-maxEvents):]
}

// addOther looks up the job to compare with.
func (v *view) addOther(ctx context.Context, jobs coordpb.JobsClient) error {
	list, err := jobs.List(ctx, &coordpb.ListJobs{Evaluations: true, Names: []string{v.With}})
	if err != nil {
		return err
	}
	if len(list.Jobs) == 0 {
		v.Other, v.otherSteps = nil, nil
		return nil
	}
	before := v.Other
	v.Other = list.Jobs[len(list.Jobs)-1]
	if o := v.Other; before.GetId() == o.Id && before.Step == o.Step && len(before.Evaluations) == len(o.Evaluations) {
		return nil
	}
	steps, err := jobs.Steps(ctx, &coordpb.ListSteps{Job: v.Other.Id})
	if err != nil {
		return err
	}
	v.otherSteps, v.otherTold = steps.Steps, false
	return nil
}

// settingsOf are a job's settings in the order of its specification.
func settingsOf(spec []byte) (list []setting) {
	dec := json.NewDecoder(bytes.NewReader(spec))
	if _, err := dec.Token(); err != nil {
		return nil // no object: there is nothing to show
	}
	for dec.More() {
		name, err := dec.Token()
		if err != nil {
			return list
		}
		var value json.RawMessage
		if err := dec.Decode(&value); err != nil {
			return list
		}
		text := string(value)
		_ = json.Unmarshal(value, &text) // a string; all else stays as it is written
		list = append(list, setting{strings.ReplaceAll(name.(string), "_", " "), text})
	}
	return list
}

// points are the evaluations as the charts take them.
func (v *view) points() []evaluation { return pointsOf(v.Evaluations, v.Job.GetBest()) }

func pointsOf(list []*coordpb.JobEvaluation, best *coordpb.JobEvaluation) []evaluation {
	points := make([]evaluation, len(list))
	for i, e := range list {
		points[i] = evaluation{
			Step:  e.Step,
			Split: e.Split,
			Loss:  e.Loss,
			Score: e.Score,
			Best:  best != nil && e.Step == best.Step && e.Split == best.Split,
		}
	}
	return points
}

// What follows is for the templates.

// Title is the job's name as people know it.
func (v *view) Title() string {
	switch {
	case v.Job != nil && (v.Job.Name != v.Job.Id || len(v.list.GetJobs()) > 1):
		return v.Job.Name
	case v.setting("task") != "":
		return v.setting("task") // the one job that a coordinator was started with has no name
	}
	return "Distributed prompt tuning"
}

// About is what the job trains.
func (v *view) About() string {
	var list []string
	for _, name := range []string{"task", "method"} {
		if s := v.setting(name); s != "" && (name != "task" || s != v.Title()) {
			list = append(list, s)
		}
	}
	if v.Job != nil && len(list) > 0 {
		model := v.setting("model")
		if model == "" {
			model = "embedded T5"
		}
		list = append(list, model[strings.LastIndexByte(model, '/')+1:])
	}
	return strings.Join(list, " · ")
}

func (v *view) setting(name string) string {
	for _, s := range v.Settings {
		if s.Name == name {
			return s.Value
		}
	}
	return ""
}

// Status is one word for what the job does.
func (v *view) Status() string {
	switch {
	case v.Job == nil:
		return "idle"
	case v.Job.Status == "running" && v.Cluster.GetWaiting() != "":
		return "waiting"
	case v.Job.Status == "running" && v.Cluster.GetEvaluation() != nil:
		return "evaluating"
	}
	return v.Job.Status
}

// Running reports whether the job can still change.
func (v *view) Running() bool { return v.Job.GetStatus() == "running" }

// Left is the time that the job will take.
func (v *view) Left() time.Duration {
	return time.Duration(v.Job.GetSecondsLeft() * float64(time.Second))
}

// Queue reports whether the coordinator takes jobs: one that does not calls its own by its id.
func (v *view) Queue() bool {
	own := func(j *coordpb.Job) bool { return j.Name == j.Id }
	return v.list != nil && !slices.ContainsFunc(v.list.Jobs, own)
}

// Jobs are the one that runs, those that wait, and those that are over. Of many there are some of
// each.
func (v *view) Jobs() []*coordpb.Job {
	queue, over := jobview.InOrder(v.list.GetJobs())
	queue = queue[:min(len(queue), max(shownJobs/2, shownJobs-len(over)))]
	return slices.Concat(queue, over[:min(len(over), shownJobs-len(queue))])
}

// Next is the id of the job whose turn it is next; "" if none waits.
func (v *view) Next() string {
	for _, j := range v.list.GetJobs() {
		if j.Status == "queued" {
			return j.Id
		}
	}
	return ""
}

// MoreJobs is how many jobs Jobs leaves out.
func (v *view) MoreJobs() int { return max(0, len(v.list.GetJobs())-shownJobs) }

// Sweeps are the sweeps, ready for the page.
func (v *view) Sweeps() template.HTML { return v.sweeps.get(v.list) }

// Question are the fields of a question to the best prompt so far; none if there is nothing to ask.
func (v *view) Question() []string {
	if v.Job.GetBest() == nil || !v.canAsk {
		return nil
	}
	return v.fields
}

// Leader is the replica that leads.
func (v *view) Leader() string { return v.list.GetLeader() }

// LastEvaluations are the newest evaluations, newest first.
func (v *view) LastEvaluations() []*coordpb.JobEvaluation {
	last := slices.Clone(v.Evaluations[max(0, len(v.Evaluations)-shownEvaluations):])
	slices.Reverse(last)
	return last
}

// LastEvents are the newest events, newest first.
func (v *view) LastEvents() []*coordpb.ClusterEvent {
	last := slices.Clone(v.Events[max(0, len(v.Events)-shownEvents):])
	slices.Reverse(last)
	return last
}

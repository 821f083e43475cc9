package dashboard

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/rundir"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/hub"
)

// These constants limit the rows of tables.
const (
	shownEvents      = 100
	shownEvaluations = 100
	shownJobs        = 50
)

// view is the template data for one browser. It is not safe for concurrent use.
type view struct {
	Selected string // Selected is the run in the URL, or "" for the latest one.
	With     string // With names the run to compare against.

	Outage      string // Outage explains why updates have stopped.
	Job         *coordpb.Job
	Settings    []setting
	Last        *coordpb.JobStep
	Evaluations []*coordpb.JobEvaluation
	Cluster     *coordpb.Cluster
	Events      []*coordpb.ClusterEvent
	Other       *coordpb.Job         // Other is the job that With names.
	Replicas    *coordpb.ReplicaList // Replicas is nil without replication.

	isUnknown  bool               // isUnknown is set if the directory has no run with the selected name.
	inDir      bool               // inDir is set if the page follows a directory.
	name       string             // See Dashboard.Name.
	now        time.Time          // now is the end of the timeline.
	spec       job.Spec           // spec is the decoded Job.Spec.
	list       *rundir.Status     // list is nil unless the page shows a directory.
	committed  *coordpb.JobStep   // committed is the last step that no failure can discard.
	resampled  *dataset.Intervals // See intervals.
	otherSteps []*coordpb.JobStep
	otherSent  bool
	sweeps     *sweeps
}

// setting is a row of the table of settings.
type setting struct{ Name, Value string }

// IsDigest reports whether the value is a hash, which the page abbreviates.
func (s setting) IsDigest() bool { return strings.HasSuffix(s.Name, " digest") }

func (d *Dashboard) newView(r *http.Request) *view {
	return &view{
		Selected: r.FormValue("job"),
		With:     r.FormValue("with"),
		name:     d.Name,
		inDir:    d.dir != nil,
		now:      time.Now(),
		sweeps:   &d.sweeps,
	}
}

// add merges an update into the view.
func (v *view) add(u *coordpb.JobUpdate) {
	if u.Job != nil {
		if u.Job.Id != v.Job.GetId() {
			v.committed = nil
			v.resampled = nil
			v.Evaluations = nil
			v.Events = nil
		}
		if !bytes.Equal(u.Job.Spec, v.Job.GetSpec()) {
			v.spec = parseSpec(u.Job.Spec)
			v.Settings = withEpochs(settingsOf(u.Job.Spec), v.spec)
		}
		if v.inDir { // See rundir.Reader.Service.
			v.Cluster = nil
		}
		v.Job = u.Job
	}

	if n := len(u.Steps); n > 0 {
		v.committed = u.Steps[n-1]
	}
	v.Last = cmp.Or(v.Job.GetComputed(), v.committed)
	v.Evaluations = rundir.MergeEvaluations(v.Evaluations, u)
	if u.Cluster != nil {
		v.Cluster = u.Cluster
	}

	v.Events = append(v.Events, u.Events...)
	v.Events = v.Events[max(0, len(v.Events)-rundir.MaxEvents):]
	if v.Over() || v.inDir && v.Cluster == nil {
		v.Cluster = nil
		v.Replicas = nil
	}
}

// interrupt records that updates have stopped, and discards what is no longer known.
func (v *view) interrupt(err error) {
	v.Cluster = nil
	v.Replicas = nil
	v.isUnknown = status.Code(err) == codes.NotFound
	if !v.Over() {
		v.Outage = explain(err)
	}
}

// LostReplicas returns the warning about replicas that have stopped responding, or "".
func (v *view) LostReplicas() string { return jobview.LostReplicas(v.Cluster) }

// Over reports whether the job has ended, so that its coordinator may exit.
func (v *view) Over() bool { return v.Job.HasEnded() }

// Connection says whether the page is current.
func (v *view) Connection() string {
	switch {
	case v.Over():
		return "ended"
	case v.isUnknown:
		return "not found"
	case v.StatusOf(v.Job) == outputs.Stopped:
		return outputs.Stopped
	case v.Outage != "", v.isSilent():
		return "reconnecting…"
	}
	return "live"
}

// isSilent reports whether only the job's files say that it is running.
func (v *view) isSilent() bool {
	return v.inDir && v.Cluster == nil && v.Job.GetStatus() == coordpb.StatusRunning
}

// StatusOf returns the status of a job, unless that may have changed during an outage.
func (v *view) StatusOf(j *coordpb.Job) string {
	if v.Outage != "" && !j.HasEnded() || j == v.Job && v.isSilent() {
		return "unknown"
	}
	return j.GetStatus()
}

// marks returns the steps at which the job lost a worker or changed its leader.
func (v *view) marks() (list []chartMark) {
	labels := map[string]string{
		coordpb.WorkerLeft: "worker lost", coordpb.WorkerEvicted: "worker lost",
		coordpb.LeaderElected: "new leader", coordpb.CoordinatorRestarted: "restart",
	}
	for _, e := range v.Events {
		if label := labels[e.Kind]; label != "" && e.Step < v.Job.GetTotalSteps() {
			list = append(list, chartMark{e.Step, label})
		}
	}
	return slices.Compact(list)
}

// parseSpec decodes a job's spec. It is zero if the job has none yet.
func parseSpec(data []byte) (spec job.Spec) {
	_ = json.Unmarshal(data, &spec)
	return spec
}

// addOther reads the run to compare with.
func (v *view) addOther(ctx context.Context, jobs coordpb.JobServiceClient) error {
	other, err := jobs.Status(ctx, &coordpb.GetStatus{})
	if status.Code(err) == codes.NotFound {
		v.Other = nil
		v.otherSteps = nil
		return nil
	} else if err != nil {
		return err
	}

	before := v.Other
	v.Other = other.Job
	sameJob := before.GetId() == v.Other.Id
	if sameJob && before.Step == v.Other.Step && len(before.Evaluations) == len(v.Other.Evaluations) {
		return nil
	}

	steps, err := jobs.Steps(ctx, &coordpb.ListSteps{})
	if err != nil {
		return err
	}

	v.otherSteps = steps.Steps
	v.otherSent = false
	return nil
}

// settingsOf returns the members of a JSON object in order, but with the digests last.
func settingsOf(spec []byte) (list []setting) {
	var digests []setting
	dec := json.NewDecoder(bytes.NewReader(spec))
	if _, err := dec.Token(); err != nil {
		return nil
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
		_ = json.Unmarshal(value, &text) // Unquote strings and leave other values unchanged.
		if name == "model" {
			text = hub.NameOf(text)
		}
		row := setting{strings.ReplaceAll(name.(string), "_", " "), text}
		if row.IsDigest() {
			digests = append(digests, row)
		} else {
			list = append(list, row)
		}
	}

	return append(list, digests...)
}

// withEpochs shows the epochs that a job trains. The spec keeps the default if steps limit the job.
func withEpochs(settings []setting, spec job.Spec) []setting {
	i := slices.IndexFunc(settings, func(s setting) bool { return s.Name == "epochs" })
	if i >= 0 && spec.StepsPerEpoch > 0 {
		settings[i].Value = humanize.FtoaWithDigits(spec.EpochsAt(ids.Step(spec.Steps)), 3)
	}
	return settings
}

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
		var metrics map[string]float64
		if json.Unmarshal(e.Metrics, &metrics) == nil {
			points[i].Metrics = metrics
		}
	}

	return points
}

// Report returns the report of the best evaluation, or nil if it has none.
func (v *view) Report() *dataset.Report {
	var r dataset.Report
	err := json.Unmarshal(v.Job.GetBest().GetReport(), &r)
	if err != nil || len(r.Classes)+len(r.Samples) == 0 {
		return nil
	}

	// The samples have the model's words for a class, and the tables its name.
	names := map[string]string{}
	if tasks, _ := v.spec.Tasks(); len(tasks) == 1 && len(tasks[0].LabelNames()) > 0 {
		for class, target := range tasks[0].Labels(dataset.Template(v.spec.Template)) {
			names[target] = tasks[0].LabelNames()[class]
		}
	}
	for i, s := range r.Samples {
		r.Samples[i].Target = cmp.Or(names[s.Target], s.Target)
		r.Samples[i].Prediction = cmp.Or(names[s.Prediction], s.Prediction)
	}
	return &r
}

// Title returns the job's display name.
func (v *view) Title() string {
	if v.HasRuns() {
		return cmp.Or(v.Job.GetName(), v.name)
	}
	return cmp.Or(v.name, v.Job.GetName(), v.spec.Task, "Dashboard")
}

// HasRuns reports whether the page shows a directory of runs.
func (v *view) HasRuns() bool { return v.list != nil && v.list.Several }

// About summarizes the job's task, method and model.
func (v *view) About() string {
	var list []string
	if task := v.spec.Task; task != "" && task != v.Title() && task != dataset.Custom {
		list = append(list, task)
	}
	if v.spec.Method != "" {
		list = append(list, v.spec.MethodLabel())
	}

	if v.Job != nil && len(list) > 0 {
		model, _, _ := strings.Cut(hub.NameOf(v.spec.Model), "@")
		if model == "" {
			model = "embedded toy T5"
		}
		list = append(list, model[strings.LastIndexByte(model, '/')+1:])
	}

	return strings.Join(list, " · ")
}

// Status returns the job's current activity as one word.
func (v *view) Status() string {
	switch {
	case v.Outage != "", v.isSilent():
		return v.StatusOf(v.Job)
	case v.Job == nil:
		return coordpb.StatusPending
	case v.Job.Status == "running" && v.Cluster.GetWaiting() != "":
		return "waiting"
	case v.Job.Status == "running" && v.Cluster.GetEvaluation() != nil:
		return "evaluating"
	case v.Job.Status == "running" && v.Cluster.GetFit() != nil:
		return "fitting"
	}
	return v.Job.Status
}

// Running reports whether the job is running.
func (v *view) Running() bool { return v.StatusOf(v.Job) == "running" }

// Jobs returns up to shownJobs runs of the directory, including both unfinished and ended ones.
func (v *view) Jobs() []*coordpb.Job {
	jobs := slices.Clone(v.list.Jobs)
	for i, j := range jobs {
		if j.Id == v.Job.GetId() {
			jobs[i] = v.Job // The list is refreshed less often.
		}
	}

	unfinished, ended := jobview.InOrder(jobs)
	limit := max(shownJobs/2, shownJobs-len(ended))
	unfinished = unfinished[:min(len(unfinished), limit)]
	ended = ended[:min(len(ended), shownJobs-len(unfinished))]
	return slices.Concat(unfinished, ended)
}

// MoreJobs returns the number of runs that Jobs omits.
func (v *view) MoreJobs() int { return max(0, len(v.list.Jobs)-shownJobs) }

// Sweep returns the sweep that the job belongs to, or nil.
func (v *view) Sweep() *sweepView { return v.sweeps.get(v.list, v.Job.GetName()) }

// OpensWithSweep reports whether the comparison precedes the job, because the URL selects no run.
func (v *view) OpensWithSweep() bool {
	return v.Selected == "" && v.list != nil && v.list.RunNumbers != nil
}

// OpensWithRuns reports whether the list of runs precedes the job, because the URL selects none of them.
func (v *view) OpensWithRuns() bool { return v.Selected == "" && v.HasRuns() && !v.OpensWithSweep() }

// WithBaselines returns the job, which may be nil. In a sweep, it has the untuned model of the sweep's
// table, because only one of the runs evaluates that.
func (v *view) WithBaselines() *coordpb.Job {
	sweep := v.Sweep()
	if v.Job == nil || sweep == nil || sweep.Err != nil {
		return v.Job
	}
	untuned := sweep.Untuned(filepath.Base(v.Job.Name))
	if untuned == nil {
		return v.Job
	}

	j := proto.CloneOf(v.Job)
	j.Untuned = untuned.Metrics
	return j
}

// LastEvaluations returns recent evaluations, newest first.
func (v *view) LastEvaluations() []*coordpb.JobEvaluation {
	last := slices.Clone(v.Evaluations[max(0, len(v.Evaluations)-shownEvaluations):])
	slices.Reverse(last)
	return last
}

// OlderEvaluations returns the number of those that LastEvaluations omits.
func (v *view) OlderEvaluations() int { return max(0, len(v.Evaluations)-shownEvaluations) }

// OlderEvents returns the number of those that LastEvents omits.
func (v *view) OlderEvents() int { return max(0, len(v.Events)-shownEvents) }

// LastEvents returns recent events, newest first.
func (v *view) LastEvents() []*coordpb.ClusterEvent {
	last := slices.Clone(v.Events[max(0, len(v.Events)-shownEvents):])
	slices.Reverse(last)
	return last
}

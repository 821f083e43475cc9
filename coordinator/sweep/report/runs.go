package report

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"reflect"
	"sync"

	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/bootstrap"
	"github.com/dptune/dpt/model/adapter"
)

// finishedRun is a finished run. Its JSON is a line of results.jsonl.
type finishedRun struct {
	Key     string          `json:"key"`     // Key is the name of its directory.
	Metrics dataset.Metrics `json:"metrics"` // Metrics are those of the saved adapter.
	*run.Run
	Evaluations []outputs.EvalLine `json:"evaluations"`
	Test        *sweep.Scores      `json:"test,omitempty"`

	// lead names the metric that a table shows first. It is empty for each task's first metric.
	lead string
	// estimates returns the metrics with their errors. It is nil if the run has kept no tally.
	estimates func() map[string]bootstrap.Estimate
	unseen    int              // unseen counts the scored examples with a label that training lacks.
	trivial   dataset.Baseline // trivial is set if the scores were added after training.

	dir      string
	group    string            // See sweep.Found.Group.
	untuned  *outputs.EvalLine // untuned may be nil, or come from another run.
	reporter *Reporter
}

func (r *finishedRun) isToy() bool {
	return r.Spec.Model == "" || r.Settings != nil && r.Settings.Data == ""
}

// isUntrained reports whether the chosen state precedes all updates of the method's own parameters.
func (r *finishedRun) isUntrained() bool {
	return r.AdapterStep == 0 || r.AdapterStep == 1 && r.fitsHeadFirst()
}

// fitsHeadFirst reports whether step 1 only fits a head, for a method that trains something else.
func (r *finishedRun) fitsHeadFirst() bool {
	return r.Spec.FitExamples() > 0 && r.Spec.Method != adapter.MethodHead
}

// scoredBy returns a copy of the run with other scores.
func (r *finishedRun) scoredBy(s sweep.Scores) *finishedRun {
	other := *r
	other.Metrics = s.Metrics
	other.unseen = s.Unseen
	other.trivial = s.Trivial
	other.estimates = nil
	if s.Tally != nil {
		other.estimates = r.reporter.estimatesOf(scoresKey{r.dir, s.RowsDigest}, s.Tally)
	}
	return &other
}

// scoresKey identifies a run's scores on some rows.
type scoresKey struct{ dir, rows string }

// resampled is a tally with its estimates, which are computed when they are first needed.
type resampled struct {
	tally     dataset.Tally
	estimates func() map[string]bootstrap.Estimate
}

// estimatesOf reuses the estimates of an earlier report only if the tally itself is unchanged.
func (rep *Reporter) estimatesOf(key scoresKey, tally dataset.Tally) func() map[string]bootstrap.Estimate {
	if rep.resampled == nil {
		rep.resampled = map[scoresKey]resampled{}
	}
	if !reflect.DeepEqual(rep.resampled[key].tally, tally) {
		rep.resampled[key] = resampled{tally, sync.OnceValue(tally.Estimates)}
	}
	return rep.resampled[key].estimates
}

// withoutRows returns a copy of the run that quotes none of the data, because a report is for sharing.
func (r *finishedRun) withoutRows() *finishedRun {
	other := *r
	other.Run = new(*r.Run)
	other.Notices = nil
	if e := r.UntunedEvaluation; e != nil {
		other.UntunedEvaluation = new(withoutSamples(*e))
	}
	if r.Test != nil {
		other.Test = new(*r.Test)
		other.Test.Tally = nil
	}
	other.Evaluations = nil
	for _, e := range r.Evaluations {
		other.Evaluations = append(other.Evaluations, withoutSamples(e))
	}
	return &other
}

func withoutSamples(e outputs.EvalLine) outputs.EvalLine {
	var report dataset.Report
	_ = json.Unmarshal(e.Report, &report) // Most evaluations have none.
	report.Samples = nil
	e.Report = nil
	if len(report.Classes) > 0 {
		e.Report, _ = json.Marshal(report) // It was decoded from JSON.
	}
	return e
}

// metricsOf returns the metrics of an evaluation, or none if they are invalid.
func metricsOf(e outputs.EvalLine) (metrics dataset.Metrics) {
	_ = json.Unmarshal(e.Metrics, &metrics)
	return metrics
}

// collection holds the runs in some directories.
type collection struct {
	runs []*finishedRun
	// files holds the job.json of each run that has started, by the name of its directory.
	files map[string]*run.Run
	// withUntuned holds those of the runs that have evaluated the untuned model.
	withUntuned []*run.Run
	// total counts all runs, including unfinished and planned ones.
	total   int
	missing []missingRun
}

// collect returns the runs in and below dirs.
func (rep *Reporter) collect(dirs ...string) (collection, error) {
	found, err := sweep.Search(dirs...)
	c := collection{total: len(found), files: map[string]*run.Run{}}
	if err != nil {
		return c, err
	}
	for _, f := range found {
		if f.Run != nil {
			f.Err = c.add(f, rep)
		}
		if f.Err != nil || f.Run == nil || !f.Run.Finished {
			c.missing = append(c.missing, missingRun{f})
		}
	}
	for _, name := range sweep.MissingShards(found) {
		c.missing = append(c.missing, missingRun{sweep.Found{Dir: name}})
	}

	for _, r := range c.runs {
		r.untuned = c.untunedOf(r.Run)
	}
	agreeOnLeads(c.runs)
	return c, nil
}

// untunedOf returns the strongest evaluation of a run's untuned model on its rows, or nil. Only one run
// of a sweep has that evaluation, which holds even if the run then diverges.
func (c *collection) untunedOf(f *run.Run) (strongest *outputs.EvalLine) {
	for _, other := range c.withUntuned {
		e := other.UntunedEvaluation
		if sharesBaselines(f, other) && (strongest == nil || scoreOf(e).compare(scoreOf(strongest)) > 0) {
			strongest = e
		}
	}
	return strongest
}

// sharesBaselines reports whether two runs score one model on the same rows in the same metric.
func sharesBaselines(a, b *run.Run) bool {
	sameModel := a.Spec.ModelDigest == b.Spec.ModelDigest
	return sameModel && scoredRowsOf(a) == scoredRowsOf(b) && metricOf(a) == metricOf(b)
}

// metricOf returns the name of a run's first metric, which is known from its start, or "".
func metricOf(f *run.Run) string {
	var trivial dataset.Baseline
	if json.Unmarshal(f.Majority, &trivial) != nil || len(trivial.Metrics) == 0 {
		return ""
	}
	return trivial.Metrics[0].Name
}

func (c *collection) add(f sweep.Found, rep *Reporter) error {
	dir, file := f.Dir, f.Run
	c.files[filepath.Base(dir)] = file
	if file.UntunedEvaluation != nil {
		c.withUntuned = append(c.withUntuned, file)
	}
	if !file.Finished {
		return nil
	}
	evaluations, err := outputs.ReadEvaluations(dir)
	if err != nil {
		return err
	}

	r := &finishedRun{
		Key: filepath.Base(dir), Run: file, Evaluations: evaluations, dir: dir, group: f.Group, reporter: rep,
	}
	r.Test, err = sweep.TestScores.Read(dir, file)
	if err != nil {
		return err
	}
	scores, err := sweep.RecordedScores(file, evaluations)
	if err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	if len(scores.Metrics) == 0 {
		return nil
	}
	r.lead = choosingMetric(file.Spec, scores.Metrics)

	added, err := sweep.ValidationScores.Read(dir, file)
	if err != nil {
		return err
	}
	c.runs = append(c.runs, r.scoredBy(*cmp.Or(added, &scores)))
	return nil
}

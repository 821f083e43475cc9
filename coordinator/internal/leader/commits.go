package leader

import (
	"math"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/steptime"
)

// This file decides after which steps the state is committed, and which rank uploads it.

const (
	// smallState is the size in bytes up to which slow uploads do not make commits less frequent.
	smallState = 256 << 10
	// For a larger state, commits are spaced so that waiting for uploads adds the fraction uploadShare
	// to the training time. A wait of less than minUploadWait is ignored.
	uploadShare   = 0.04
	minUploadWait = 100 * time.Millisecond
	// maxCommitSpacing and maxCommitSteps bound the work that a failure can then repeat.
	maxCommitSpacing = 10 * time.Minute
	maxCommitSteps   = 1024
)

// commitInterval returns the least number of steps between regular commits.
func (jr *jobRun) commitInterval() int64 {
	return jr.job.Spec.CommitInterval(jr.cfg.CommitEvery, jr.cfg.InlineLimit)
}

// commitSpacing returns the number of steps between commits that the measured transfers call for.
func (jr *jobRun) commitSpacing() ids.Step {
	step := jr.timing.compute + jr.timing.allReduce
	if jr.job.Spec.StateSize() <= smallState || step == 0 {
		return 1
	}

	// An inline state is uploaded and replicated while the steps of the commit window run.
	wait := (jr.uploads.Time() + jr.replications.Time()).Seconds()
	if !jr.statesAreBlobs() {
		wait -= float64(jr.cfg.CommitWindow) * step
	}
	if wait < minUploadWait.Seconds() {
		return 1
	}

	seconds := min(wait/uploadShare, maxCommitSpacing.Seconds())
	return ids.Step(min(math.Ceil(seconds/step), maxCommitSteps))
}

// isCommitDue reports whether a commit should follow step t, which is the next to be planned.
func (g *generation) isCommitDue(t ids.Step) bool {
	jr := g.run
	if g.regroup || int64(t) >= jr.job.Spec.Steps || jr.job.EvalDue(t) {
		return true
	}
	return int64(t)%jr.commitInterval() == 0 && t-g.lastCommit() >= jr.commitSpacing()
}

// lastCommit returns the last step that is committed or planned to be.
func (g *generation) lastCommit() ids.Step {
	if len(g.commits) == 0 {
		return g.committedStep()
	}
	return g.commits[len(g.commits)-1]
}

// chooseUploader returns the rank that is expected to upload the state soonest. Until a worker has
// uploaded one, its link to its peers stands in for that to the leader.
func (g *generation) chooseUploader() int {
	times := make([]time.Duration, len(g.ranks))
	for rank, w := range g.ranks {
		times[rank] = w.Uploads.Time()
		if times[rank] == 0 {
			link, _ := w.Link(g.peers)
			times[rank] = link.RoundTrip + steptime.TransferTime(float64(g.run.job.Spec.StateSize()), link.Up)
		}
	}
	return slices.Index(times, slices.Min(times))
}

// measureUpload records how long the report with the state took after the rank's all-reduce.
func (g *generation) measureUpload(w *tracker.Worker, reports *stepReports, r *coordpb.Report) {
	took := time.Since(reports.computedAt[reports.uploader])
	allReduce := min(max(time.Duration(r.ReduceNs), 0), took)
	took -= allReduce
	w.Uploads.Add(took)
	g.run.uploads.Add(took)
}

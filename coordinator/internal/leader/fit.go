package leader

import (
	"encoding/json"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/audit"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model/adapter"
)

// fits reports whether step t fits the head instead of applying a gradient.
func (jr *jobRun) fits(t ids.Step) bool { return t == 1 && jr.job.Spec.FitExamples() > 0 }

// onFitRound restarts the all-reduce timeout when the fit begins a later round. The number of
// rounds is bounded, so a worker cannot extend the step indefinitely.
func (g *generation) onFitRound(t ids.Step, reports *stepReports, round int) {
	if g.run.fits(t) && round > reports.round && round <= adapter.MaxFitPasses && reports.count == 0 {
		reports.round, reports.waitingSince = round, time.Now()
	}
}

// minFitSpeed is a lower bound on a worker's multiply-adds per second.
const minFitSpeed = 1e9

// fitRoundTime returns the time allowed for the local part of one round of step t, or 0.
func (jr *jobRun) fitRoundTime(t ids.Step) time.Duration {
	if !jr.fits(t) {
		return 0
	}
	h := jr.job.Spec.Head
	work := float64(h.Dim) * (float64(h.Fit.Examples)*float64(max(2*h.Classes, h.Dim)) + float64(h.Dim*h.Dim))
	return time.Duration(work / minFitSpeed * float64(time.Second))
}

// fitProgress describes the fit, or returns nil if none is in progress.
func (g *generation) fitProgress() *coordpb.FitProgress {
	reports := g.steps[1]
	if reports == nil || !g.run.fits(1) {
		return nil
	}
	p := &coordpb.FitProgress{Examples: int64(g.run.job.Spec.FitExamples()), Round: int32(reports.round)}
	micro := g.run.plans[1].Micro
	for rank, shard := range reports.shard {
		for _, i := range shard[:min(len(shard), reports.done[rank])] {
			p.Encoded += int64(len(micro[i].Examples))
		}
	}
	return p
}

// recordFit logs the result on which the ranks agree. If the job has no other evaluation, it adds
// the cross-validated score to the step's entry.
func (jr *jobRun) recordFit(r *coordpb.Report, e *fsmpb.StepCommitted) {
	fit, _ := audit.ParseFit(r.Fit) // The report has been validated.
	if !fit.Converged {
		jr.logger.Warn("the fit of the head stopped at its iteration limit, and may be less accurate than it could be")
	}
	jr.logger.Info("head fitted", "examples", r.Tokens, "c", float32(fit.C), "passes", fit.Passes)
	if fit.HeldOut == nil || jr.job.Spec.EvalSplit != job.CrossValidation {
		return
	}
	metrics, score := jr.job.CrossValidated(*fit.HeldOut)
	data, _ := json.Marshal(metrics) // The values are finite.
	e.Evaluation = fsm.Evaluation{
		Step: 1, Split: job.CrossValidation, Metrics: data, Score: score,
		Loss: fit.HeldOut.Loss, Examples: int64(fit.HeldOut.Examples),
	}.Proto()
}

// Package jobview formats job status for the terminal and the dashboard.
package jobview

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/format"
)

// Worker names a worker, and its host unless the ID begins with that, as it does by default.
func Worker(id, host string) string {
	if strings.HasPrefix(id, host) {
		return id
	}
	return id + " on " + host
}

// Event describes an event.
func Event(e *coordpb.ClusterEvent) string {
	worker := "worker " + Worker(e.Worker, e.Host)
	text := worker + " " + e.Kind
	switch e.Kind {
	case coordpb.GenerationStarted:
		text = fmt.Sprintf("generation %d started with %s", e.Generation, format.Count(e.Workers, "worker"))
	case coordpb.LeaderElected:
		text = "replica " + e.Host + " became the leader"
	case coordpb.JobOpened:
		text = "the coordinator opened the job"
		if e.Host != "" {
			text = "replica " + e.Host + " opened the job as the leader"
		}
	case coordpb.CoordinatorRestarted:
		text = "the coordinator restarted"
	case coordpb.ReplicaLost:
		text = "replica " + e.Host + " is not responding"
	case coordpb.ReplicaReturned:
		text = "replica " + e.Host + " returned"
	case coordpb.GenerationEnded:
		text = fmt.Sprintf("generation %d ended", e.Generation)
	case coordpb.WorkerRefused, coordpb.WorkerEvicted:
		text = worker + " was " + e.Kind
	case coordpb.WorkerSuspended:
		text = worker + " was suspended as a straggler"
	case coordpb.WorkerResumed:
		text = worker + " resumed"
	}

	if e.Reason != "" {
		text += ": " + e.Reason
	}
	return text
}

// Score formats an evaluation's metrics, as in "accuracy 87.5, f1 80.1", or else its score.
func Score(e *coordpb.JobEvaluation) string {
	score := cmp.Or(metricsText(e.Metrics), fmt.Sprintf("score %.1f", e.Score))
	if e.Sampled {
		return score + " (sample)"
	}
	return score
}

// ToyNote accompanies the scores of a job on the embedded model or data.
const ToyNote = "This is a toy job on the embedded model or data, so its scores mean nothing."

// PerfectScore is the score that no longer training can improve, because metrics are percentages.
const PerfectScore = 100

// Best formats the best evaluation, which a job must have, as in "accuracy 87.5 at step 7".
func Best(j *coordpb.Job) string { return Score(j.Best) + " " + At(j, j.Best.Step) + ToySuffix(j) }

// BestWithReason is like Best, without the mark of a toy. It names the loss if that selects the best state,
// because other steps may then have higher metrics.
func BestWithReason(j *coordpb.Job) string {
	text := Score(j.Best) + " " + At(j, j.Best.Step)
	if specOf(j).MetricForBest == job.MetricLoss {
		text += fmt.Sprintf(", which has the lowest loss (%.4f)", j.Best.Loss)
	}
	return text
}

// specOf returns a job's spec, which is zero until the job starts.
func specOf(j *coordpb.Job) (spec job.Spec) {
	_ = json.Unmarshal(j.GetSpec(), &spec)
	return spec
}

// ToySuffix returns " (toy)" for a job on the embedded model, and otherwise "".
func ToySuffix(j *coordpb.Job) string {
	if j.GetToy() {
		return " (toy)"
	}
	return ""
}

// Step names a step of a job, as in "step 7" or "the fit".
func Step(j *coordpb.Job, step int64) string {
	if j.IsFit(step) {
		return "the fit"
	}
	return fmt.Sprintf("step %d", step)
}

// At tells when a job reached a state, as in "at step 7" or "after the fit".
func At(j *coordpb.Job, step int64) string {
	if j.IsFit(step) {
		return "after the fit"
	}
	return fmt.Sprintf("at step %d", step)
}

// Position tells how far a job is after the given number of steps, as in "step 7 of 60" or "head
// fitted".
func Position(j *coordpb.Job, done int64) string {
	switch {
	case !j.OnlyFitsHead():
		return fmt.Sprintf("step %d of %d", done, j.GetTotalSteps())
	case done == 0:
		return "head not fitted"
	}
	return "head fitted"
}

// ShareRead states how much of the training set a job has read by a step, as in "Read 4% of the
// 6,000 training examples." It returns "" if that is unknown.
func ShareRead(spec job.Spec, step ids.Step) string {
	share, known := spec.ShareRead(step)
	if !known || share == 0 {
		return ""
	}
	percent := math.Floor(1000*share) / 10 // Only a whole pass is 100%.
	return fmt.Sprintf("Read %g%% of the %s.", percent, format.Count(spec.TrainExamples, "training example"))
}

// Fit describes a fit in progress.
func Fit(f *coordpb.FitProgress) string {
	if f.Pass > 0 {
		return fmt.Sprintf("fitting the head: pass %d", f.Pass)
	}
	return fmt.Sprintf("computing features: %d of %d examples", f.Encoded, f.Examples)
}

// Baselines formats a job's baselines, as in "majority class: accuracy 50.0; untuned model:
// accuracy 75.0". It returns "" if the job has none.
func Baselines(j *coordpb.Job) string {
	var parts []string
	var trivial dataset.Baseline
	if json.Unmarshal(j.Majority, &trivial) == nil && len(trivial.Metrics) > 0 {
		parts = append(parts, BaselineName(j, trivial.Name)+": "+metricsText(j.Majority))
	}
	if text := metricsText(j.Untuned); text != "" {
		parts = append(parts, BaselineName(j, Untuned)+": "+text)
	}
	if e := InitialEvaluation(j); e != nil {
		parts = append(parts, Initial+": "+Score(e))
	}
	return strings.Join(parts, "; ")
}

// These name the baselines of the model without an adapter, and of the adapter that a job continues.
const (
	Untuned = "untuned model"
	Initial = "initial adapter"
)

// InitialEvaluation returns the evaluation of the adapter that a job continues, or nil.
func InitialEvaluation(j *coordpb.Job) *coordpb.JobEvaluation {
	if !specOf(j).ContinuesAdapter() || len(j.Evaluations) == 0 || j.Evaluations[0].Step != 0 {
		return nil
	}
	return j.Evaluations[0]
}

// BaselineName adds to the name of a job's baseline if it was scored on a sample. Such a score can
// differ by several points from that on the whole split.
func BaselineName(j *coordpb.Job, name string) string {
	spec := specOf(j)
	awaitsWholeSplit := name == Untuned && spec.UntunedSample > 0 && j.Status != coordpb.StatusFinished
	if spec.MaxEvalSamples > 0 || awaitsWholeSplit {
		return name + ", on a sample"
	}
	return name
}

// metricsText formats a JSON object of metrics. It returns "" if data is not one.
func metricsText(data []byte) string {
	var scores dataset.Baseline // Unlike Metrics, it allows a name.
	if json.Unmarshal(data, &scores) != nil {
		return ""
	}
	metrics := scores.Metrics
	parts := make([]string, len(metrics))
	for i, m := range metrics {
		parts[i] = fmt.Sprintf("%s %.1f", m.Name, m.Value)
	}
	return strings.Join(parts, ", ")
}

// InOrder splits runs into those that have not ended, in their order, and the others, newest first.
func InOrder(runs []*coordpb.Job) (unfinished, ended []*coordpb.Job) {
	for _, j := range runs {
		if j.Status == coordpb.StatusRunning || j.Status == coordpb.StatusPending {
			unfinished = append(unfinished, j)
		} else {
			ended = append(ended, j)
		}
	}
	slices.Reverse(ended)
	return unfinished, ended
}

// Cluster summarizes the worker count and the current fit, evaluation or wait.
func Cluster(c *coordpb.Cluster) string {
	text := format.Count(c.GetReady(), "worker") + " ready"
	if n := len(c.GetWorkers()); n > 0 && c.GetReady() == 0 { // The workers are idle or loading.
		text = format.Count(n, "worker") + " connected"
	}
	if f := c.GetFit(); f != nil {
		text += "; " + Fit(f)
	}
	if e := c.GetEvaluation(); e != nil {
		text += fmt.Sprintf("; evaluating step %d: %d of %d examples", e.Step, e.Done, e.Examples)
	}
	if waiting := c.GetWaiting(); waiting != "" {
		text += "; " + waiting
	}

	return text
}

// LostReplicas warns of the replicas that have stopped responding, or returns "".
func LostReplicas(c *coordpb.Cluster) string {
	const reason = "because the job stops without a majority"
	switch lost := c.GetLostReplicas(); len(lost) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf("replica %s is lost; restart or replace it, %s", lost[0], reason)
	default:
		return fmt.Sprintf("replicas %s are lost; restart or replace them, %s", strings.Join(lost, ", "), reason)
	}
}

// Speed returns the speed of a job's last step, or the time since that step if the speed is stale.
func Speed(j *coordpb.Job, last *coordpb.JobStep) string {
	if j.GetSecondsSinceStep() > 0 {
		return "no step for " + format.Duration(j.SecondsSinceStep)
	}
	return fmt.Sprintf("%.0f tokens/s", last.GetTokensPerSecond())
}

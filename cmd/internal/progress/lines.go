package progress

import (
	"log/slog"
	"strconv"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/jobview"
	"github.com/dptune/dpt/model/tiny"
)

// lineInterval is the least time between two steps that Lines logs.
const lineInterval = 5 * time.Second

// Lines shows a job by log lines: its start, a step every few seconds, each evaluation, what is
// awaited, and the last step.
type Lines struct {
	Logger *slog.Logger
	// Awaited logs what the job waits for, too. The log of a coordinator says that by itself.
	Awaited bool

	state
	logged time.Time // when a step was
	told   string    // what is awaited, as it was logged last
}

// Show implements Display.
func (l *Lines) Show(u *coordpb.JobUpdate) {
	now := time.Now()
	if l.take(u, now) {
		l.Logger.Info("job", "job", l.job.Name, "task", l.spec.Task, "model", tiny.NameOf(l.spec.Model),
			"method", l.spec.Method, "parameters", l.spec.Parameters, "examples", l.spec.TrainExamples,
			"batch", l.spec.BatchSize, "step", l.job.Step, "steps", l.job.TotalSteps)
	}
	for _, e := range u.Evaluations {
		l.Logger.Info("evaluation", "step", e.Step, "split", e.Split, "loss", round(e.Loss, 4), "metrics", jobview.Score(e),
			"best", l.job.GetBest().GetStep() == e.Step)
	}
	if n := len(u.Steps); n > 0 && (now.Sub(l.logged) >= lineInterval || u.Steps[n-1].Step == l.job.GetTotalSteps()) {
		l.logged = now
		s := u.Steps[n-1]
		l.Logger.Info("step", "step", s.Step, "of", l.job.GetTotalSteps(), "epoch", s.Epoch, "loss", round(s.Loss, 4),
			"lr", round(s.LearningRate, 5), "grad_norm", round(s.GradNorm, 4), "tokens_per_s", int64(s.TokensPerSecond),
			"left", time.Duration(l.job.GetSecondsLeft()*float64(time.Second)).Round(time.Second))
	}
	switch waiting := l.cluster.GetWaiting(); {
	case waiting == "":
		l.told = ""
	case l.Awaited && waiting != l.told && now.Sub(l.waiting) >= patience:
		l.told = waiting
		l.Logger.Warn(waiting)
	}
}

// Stop implements Display.
func (l *Lines) Stop() {}

// round rounds v to a number of digits after the point.
func round(v float64, digits int) float64 {
	r, err := strconv.ParseFloat(strconv.FormatFloat(v, 'f', digits, 64), 64)
	if err != nil {
		return v
	}
	return r
}

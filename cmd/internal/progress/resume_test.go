package progress

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestResumedJobSkipsOldEvaluations(t *testing.T) {
	var log strings.Builder
	lines := &Lines{Logger: slog.New(slog.NewTextHandler(&log, nil))}
	update := func(step int64, evaluations ...*coordpb.JobEvaluation) {
		j := &coordpb.Job{Id: "a", Status: "running", Step: step, TotalSteps: 60, Spec: []byte(`{"steps":60}`)}
		lines.Show(&coordpb.JobUpdate{Job: j, Evaluations: evaluations})
	}
	update(25, &coordpb.JobEvaluation{Step: 0}, &coordpb.JobEvaluation{Step: 20})
	update(41, &coordpb.JobEvaluation{Step: 40})
	if got := log.String(); strings.Count(got, "msg=evaluation") != 2 || strings.Contains(got, "evaluation step=0") {
		t.Errorf("got the log\n%swant only the evaluations of steps 20 and 40", got)
	}
}

func TestPreviousEvaluationsAreNotLogged(t *testing.T) {
	old := []*coordpb.JobEvaluation{{Step: 20}}
	for id, want := range map[string]int{"a": 1, "a.1": 1, "other": 2} {
		var log strings.Builder
		lines := &Lines{Logger: slog.New(slog.NewTextHandler(&log, nil))}
		lines.Previous = []*coordpb.Job{{Id: "b"}, {Id: "a", Evaluations: old}}
		j := &coordpb.Job{Id: id, Status: "running", Step: 20, TotalSteps: 60, Spec: []byte(`{"steps":60}`)}
		lines.Show(&coordpb.JobUpdate{Job: j, Evaluations: old})
		lines.Show(&coordpb.JobUpdate{Evaluations: []*coordpb.JobEvaluation{{Step: 40}}})
		if got := strings.Count(log.String(), "msg=evaluation"); got != want {
			t.Errorf("job %s: got %d evaluations, want %d", id, got, want)
		}
	}
}

package progress

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestResumedJobLogsOnlyNewEvaluations(t *testing.T) {
	var log strings.Builder
	lines := &Lines{Logger: slog.New(slog.NewTextHandler(&log, nil))}
	update := func(step int64, evaluations ...*coordpb.JobEvaluation) {
		j := &coordpb.Job{Id: "a", Status: "running", Step: step, TotalSteps: 60, Spec: []byte(`{"task":"cb"}`)}
		lines.Show(&coordpb.JobUpdate{Job: j, Evaluations: evaluations})
	}
	update(25, &coordpb.JobEvaluation{Step: 0}, &coordpb.JobEvaluation{Step: 20})
	update(41, &coordpb.JobEvaluation{Step: 40})
	if got := log.String(); strings.Count(got, "msg=evaluation") != 1 || !strings.Contains(got, "evaluation step=40") {
		t.Errorf("got the log\n%swant only the evaluation of step 40", got)
	}
}

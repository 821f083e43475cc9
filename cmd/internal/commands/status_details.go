package commands

import (
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/rundir"
	"github.com/dptune/dpt/internal/format"
)

// writeProgress prints a job's summary, followed by as many workers and evaluations as fit.
func writeProgress(w io.Writer, j *coordpb.Job, s *rundir.Status, size screen) error {
	lines := summaryLines(j, s, size.width)
	if j.Status == coordpb.StatusRunning {
		lines = size.addTable(lines, workerLines(s.Cluster.GetWorkers()), "worker")
	}
	lines = size.addTable(lines, evaluationLines(j), "evaluation")

	_, err := fmt.Fprintln(cli.Escaped(w), strings.Join(lines, "\n"))
	return err
}

// summaryLines describes a job in named rows, which it wraps at width columns.
func summaryLines(j *coordpb.Job, s *rundir.Status, width int) (lines []string) {
	const nameWidth = len("Bottleneck  ")
	row := func(name, format string, args ...any) {
		for _, text := range cli.Wrap(fmt.Sprintf(format, args...), width-nameWidth) {
			lines = append(lines, fmt.Sprintf("%-*s%s", nameWidth, name, text))
			name = ""
		}
	}

	if j.Name != "" {
		row("Run", "%s", j.Name)
	}
	row("Status", "%s", j.Status)
	if lost := jobview.LostReplicas(s.Cluster); lost != "" {
		row("Warning", "%s", lost)
	}
	if j.Toy {
		row("Note", "%s", jobview.ToyNote)
	}
	if s.Stale != "" {
		row("Source", "%s", s.Stale)
	}
	if j.Status == outputs.Stopped && !s.Several {
		row("Note", "%s", strings.ReplaceAll(s.Summary, "\n", "; "))
	}
	if j.Reason != "" {
		row("Reason", "%s", strings.Join(strings.Fields(j.Reason), " "))
	}

	running := j.Status == coordpb.StatusRunning
	if j.TotalSteps > 0 {
		if j.OnlyFitsHead() {
			row("Progress", "%s", jobview.Position(j, j.Progress()))
		} else {
			row("Step", "%d of %d", j.Progress(), j.TotalSteps)
		}
		if j.Computed != nil {
			row("Committed", "step %d", j.Step)
		}

		elapsed := format.Duration(j.Seconds)
		if j.SecondsLeft > 0 {
			elapsed += ", about " + format.Duration(j.SecondsLeft) + " left"
		}
		row("Time", "%s", elapsed)
		if !running {
			row("State", "%s", j.StateDigest)
		}
	}

	if last := j.Last; last != nil {
		row("Loss", "%.4f", last.Loss)
		row("Speed", "%s with %s", jobview.Speed(j, last), format.Count(last.Workers, "worker"))
	}
	if j.Best != nil {
		row("Best", "%s", jobview.BestWithReason(j))
	}

	if baselines := jobview.Baselines(j); baselines != "" {
		row("Baselines", "%s", baselines)
	}
	if s.Cluster != nil && (running || j.Status == coordpb.StatusPending) {
		row("Cluster", "%s", jobview.Cluster(s.Cluster))
	}
	if bottleneck := s.Cluster.GetBottleneck(); running && bottleneck != "" {
		row("Bottleneck", "%s", bottleneck)
	}
	for _, notice := range job.ParseNotices(j.Notices) {
		// The other notices are in dpt logs. Those of a toy job would repeat its note.
		if notice.Level >= slog.LevelWarn && !j.Toy {
			row("Warning", "%s", cli.Describe(notice.Message, notice.Fields()))
		}
	}
	return lines
}

// evaluationLines returns a table of a job's evaluations, newest first.
func evaluationLines(j *coordpb.Job) []string {
	rows := []string{"EVALUATION\tSPLIT\tLOSS\tMETRICS"}
	for _, e := range slices.Backward(j.Evaluations) {
		rows = append(rows, fmt.Sprintf("%s\t%s\t%.4f\t%s", jobview.Step(j, e.Step), e.Split, e.Loss, jobview.Score(e)))
	}
	return align(rows)
}

// workerLines returns a table of workers. LAG is the delay relative to the fastest worker.
func workerLines(workers []*coordpb.Worker) []string {
	rows := []string{"WORKER\tSTATE\tTOKENS/S\tLAG\tMEMORY\tENGINE"}
	for _, w := range workers {
		var speed, lag, memory string
		if w.Speed > 0 {
			speed = fmt.Sprintf("%.1f", w.Speed)
			lag = format.Duration(w.LagSeconds)
		}
		if w.Memory > 0 {
			memory = format.Bytes(w.Memory)
		}

		row := strings.Join([]string{jobview.Worker(w.Id, w.Host), w.State, speed, lag, memory, w.Engine}, "\t")
		if w.Reason != "" { // It comes last, where it does not widen the other rows.
			row += "\t" + w.State + ": " + strings.Join(strings.Fields(w.Reason), " ")
		}
		rows = append(rows, row)
	}
	return align(rows)
}

// align pads the tab-separated cells of rows into columns.
func align(rows []string) []string {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, strings.Join(rows, "\n"))
	_ = table.Flush() // A strings.Builder does not fail.
	return strings.Split(text.String(), "\n")
}

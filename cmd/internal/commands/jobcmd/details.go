package jobcmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/status/jobview"
	"github.com/dptune/dpt/cmd/internal/status/rundir"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/format"
)

// writeProgress prints a job's summary, followed by its workers and evaluations.
func writeProgress(w io.Writer, j *coordpb.Job, s *rundir.Status) error {
	w = cli.Printable(w)
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	row := func(name, format string, args ...any) { fmt.Fprintf(table, name+"\t"+format+"\n", args...) }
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
		row("State", "%s", j.StateDigest)
	}

	if last := j.Last; last != nil {
		row("Loss", "%.4f", last.Loss)
		row("Speed", "%s with %s", jobview.Speed(j, last), format.Count(last.Workers, "worker"))
	}
	if j.Best != nil {
		row("Best", "%s %s", jobview.Score(j.Best), jobview.At(j, j.Best.Step))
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
		row(noticeKind(notice), "%s", cli.Describe(notice.Message, notice.Fields()))
	}

	if workers := s.Cluster.GetWorkers(); running && len(workers) > 0 {
		fmt.Fprintln(table)
		if err := errors.Join(table.Flush(), writeWorkers(w, workers)); err != nil {
			return err
		}
	}

	if len(j.Evaluations) > 0 {
		fmt.Fprintf(table, "\nEVALUATION\tSPLIT\tLOSS\tMETRICS\n")
		for _, e := range j.Evaluations {
			fmt.Fprintf(table, "%s\t%s\t%.4f\t%s\n", jobview.Step(j, e.Step), e.Split, e.Loss, jobview.Score(e))
		}
	}

	return table.Flush()
}

// writeSettings prints the settings of a job that has started.
func writeSettings(w io.Writer, j *coordpb.Job) error {
	if len(j.Spec) == 0 {
		return nil
	}
	settings, err := effectiveSettings(j)
	if err != nil {
		return fmt.Errorf("decode the job's settings: %w", err)
	}

	table := tabwriter.NewWriter(cli.Printable(w), 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "\nSETTING\tVALUE\n")
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(table, "%s\t%s\n", name, settings[name])
	}
	return table.Flush()
}

// effectiveSettings returns the fields of a job's spec. The steps determine the epochs, because
// --steps or a recipe's step limit overrides the recorded number.
func effectiveSettings(j *coordpb.Job) (map[string]json.RawMessage, error) {
	var spec job.Spec
	settings := map[string]json.RawMessage{}
	if err := cmp.Or(json.Unmarshal(j.Spec, &spec), json.Unmarshal(j.Spec, &settings)); err != nil {
		return nil, err
	}
	if spec.StepsPerEpoch > 0 && !j.OnlyFitsHead() {
		settings["epochs"] = fmt.Appendf(nil, "%.7g", spec.EpochsAt(ids.Step(spec.Steps)))
	}
	return settings, nil
}

// noticeKind returns the heading of a notice.
func noticeKind(notice job.LogRecord) string {
	if notice.Level >= slog.LevelWarn {
		return "Warning"
	}
	return "Note"
}

// writeWorkers prints a table of workers. LAG is the delay relative to the fastest worker.
func writeWorkers(w io.Writer, workers []*coordpb.Worker) error {
	t := tabwriter.NewWriter(cli.Printable(w), 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "WORKER\tHOST\tSTATE\tTOKENS/S\tLAG\tMEMORY\tSTEPS\tENGINE")
	for _, o := range workers {
		var speed, lag, memory string
		if o.Speed > 0 {
			speed = fmt.Sprintf("%.1f", o.Speed)
			lag = format.Duration(o.LagSeconds)
		}
		if o.Memory > 0 {
			memory = format.Bytes(o.Memory)
		}

		state := o.State
		if o.Reason != "" {
			state += ": " + strings.Join(strings.Fields(o.Reason), " ")
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%d\t%s\n", o.Id, o.Host, state, speed, lag, memory, o.Steps, o.Engine)
	}

	return t.Flush()
}

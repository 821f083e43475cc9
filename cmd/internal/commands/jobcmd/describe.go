package jobcmd

import (
	"cmp"
	"context"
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
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/status/jobview"
	"github.com/dptune/dpt/cmd/internal/status/rundir"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/format"
)

// Describe returns the "dpt describe" command.
func Describe() *cli.Command {
	var f flags.Coordinator
	cmd := cli.NewCommand("dpt describe", "[RUN_DIR | --coord ADDRESS] [JOB]",
		"Show a job's progress, evaluations, settings and workers. JOB is a name or ID. With --out, it defaults to "+
			"the most recent job.")
	cmd.Short = "Show the details of a job"
	cmd.AcceptRunDir(holdsRuns)
	cmd.MaxArgs = 1
	cmd.Examples = []cli.Example{
		{Command: "dpt describe --coord trainer:7070 --token TOKEN rte-1"},
		{Text: "Describe the third run of a sweep:", Command: "dpt describe --out runs/table1 3"},
	}
	f.BindWithDir(cmd)

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		read, err := newStatusSource(cmd, &f, client.Config{}, true)
		if err != nil {
			return err
		}

		s, err := read(ctx)
		if err != nil {
			return err
		}
		j, err := defaultJob(cmd, s, f.Dir != "" || len(cmd.Args()) > 0)
		if err != nil {
			return err
		}
		return writeJob(std.Out, j, s)
	}

	return cmd
}

// writeJob prints a job's summary, followed by its workers, evaluations and settings.
func writeJob(w io.Writer, j *coordpb.Job, s *rundir.Status) error {
	w = cli.Printable(w)
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	row := func(name, format string, args ...any) { fmt.Fprintf(table, name+"\t"+format+"\n", args...) }
	row("Job", "%s", j.Name)
	row("Id", "%s", j.Id)
	row("Status", "%s", j.Status)
	if j.Toy {
		row("Note", "%s", jobview.ToyNote)
	}
	if s.Stale != "" {
		row("Source", "%s", s.Stale)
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
	if running {
		row("Cluster", "%s", jobview.Cluster(s.Cluster))
	}
	if bottleneck := s.Cluster.GetBottleneck(); running && bottleneck != "" {
		row("Bottleneck", "%s", bottleneck)
	}
	for _, notice := range job.ParseNotices(j.Notices) {
		row(noticeKind(notice), "%s", notice)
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

	if len(j.Spec) > 0 {
		settings, err := effectiveSettings(j)
		if err != nil {
			return fmt.Errorf("job %s: settings: %w", j.Name, err)
		}
		fmt.Fprintf(table, "\nSETTING\tVALUE\n")
		for _, name := range slices.Sorted(maps.Keys(settings)) {
			fmt.Fprintf(table, "%s\t%s\n", name, settings[name])
		}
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
	fmt.Fprintln(t, "WORKER\tHOST\tSTATE\tROWS/S\tLAG\tMEMORY\tSTEPS\tENGINE")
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

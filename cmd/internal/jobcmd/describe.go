package jobcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/progress"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/internal/format"
)

// Describe returns the "dpt describe" command.
func Describe() *cli.Command {
	var f coordFlags
	cmd := cli.NewCommand("dpt describe", "[--coord ADDRESS | --out DIR] [JOB]",
		"Says all about a job, by its name or id: where it is, its evaluations and settings, and the workers of one "+
			"that runs. With --out it is the one that runs there or ran last, unless another is named.")
	cmd.Short = "Show the details of a job"
	cmd.MaxArgs = 1
	cmd.Examples = []cli.Example{
		{Command: "dpt describe --coord trainer:7070 --insecure rte-1"},
		{Text: "The third run of a sweep:", Command: "dpt describe --out runs/table1 3"},
	}
	f.bindWithOut(cmd.Group("Coordinator"))
	f.security.Bind(cmd.Group("Security"))
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if f.dir != "" {
			if err := f.checkOut(cmd); err != nil {
				return err
			}
			s, err := f.lookAtDir(ctx, cmd, cmd.Args())
			if err != nil {
				return err
			}
			if len(s.jobs) == 0 {
				return fmt.Errorf("--out %s: no job has begun there yet", f.dir)
			}
			return writeJob(std.Out, s.latest(), s)
		}
		if len(cmd.Args()) == 0 {
			return cmd.Usagef("no job given, want the name or id of one")
		}
		if err := f.check(cmd); err != nil {
			return err
		}
		list, err := listJobs(ctx, &f, true, cmd.Args()...)
		if err != nil {
			return err
		}
		s := standingOf(list)
		return writeJob(std.Out, s.latest(), s)
	}
	return cmd
}

// latest is the last job that has begun, or the last one if none has.
func (s *standing) latest() *coordpb.Job {
	latest := s.jobs[len(s.jobs)-1]
	for _, j := range s.jobs {
		if j.Status != string(fsm.Waiting) {
			latest = j
		}
	}
	return latest
}

// writeJob prints a job in paragraphs.
func writeJob(w io.Writer, j *coordpb.Job, s *standing) error {
	w = cli.Printable(w)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	row := func(name, format string, args ...any) { fmt.Fprintf(t, name+"\t"+format+"\n", args...) }
	row("Job", "%s", j.Name)
	row("Id", "%s", j.Id)
	row("Status", "%s", j.Status)
	if j.Reason != "" {
		row("Reason", "%s", strings.Join(strings.Fields(j.Reason), " "))
	}
	runs := j.Status == string(fsm.Running)
	if j.TotalSteps > 0 {
		row("Step", "%d of %d", j.Step, j.TotalSteps)
		took := format.Duration(j.Seconds)
		if j.SecondsLeft > 0 {
			took += ", about " + format.Duration(j.SecondsLeft) + " left"
		}
		row("Time", "%s", took)
		row("State", "%s", j.StateDigest)
	}
	if last := j.Last; last != nil {
		row("Loss", "%.4f", last.Loss)
		row("Speed", "%.0f tokens/s with %s", last.TokensPerSecond, progress.Count(last.Workers, "worker"))
	}
	if j.Best != nil {
		row("Best", "%s at step %d", progress.Score(j.Best), j.Best.Step)
	}
	if runs {
		row("Cluster", "%s", describeCluster(s.cluster))
	}

	// What it consists of.
	if workers := s.cluster.GetWorkers(); runs && len(workers) > 0 {
		fmt.Fprintln(t)
		if err := errors.Join(t.Flush(), writeWorkers(w, workers)); err != nil {
			return err
		}
	}
	if len(j.Evaluations) > 0 {
		fmt.Fprintf(t, "\nEVALUATION\tSPLIT\tLOSS\tMETRICS\n")
		for _, e := range j.Evaluations {
			fmt.Fprintf(t, "step %d\t%s\t%.4f\t%s\n", e.Step, e.Split, e.Loss, progress.Score(e))
		}
	}
	if len(j.Spec) > 0 {
		settings := map[string]json.RawMessage{}
		if err := json.Unmarshal(j.Spec, &settings); err != nil {
			return fmt.Errorf("job %s: settings: %w", j.Name, err)
		}
		fmt.Fprintf(t, "\nSETTING\tVALUE\n")
		for _, name := range slices.Sorted(maps.Keys(settings)) {
			fmt.Fprintf(t, "%s\t%s\n", name, settings[name])
		}
	}
	return t.Flush()
}

package jobcmd

import (
	"context"
	"fmt"
	"io"
	"math"
	"reflect"
	"strings"
	"text/tabwriter"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/format"
)

// comparedRun is a run's output directory.
type comparedRun struct {
	dir string
	*outputs.JobFile
	steps []outputs.StepLine
}

// Diff returns the "dpt diff" command.
func Diff() *cli.Command {
	cmd := cli.NewCommand("dpt diff", "RUN RUN",
		"Compare the settings, scores and speed of two runs, and find the first step at which their trainer states "+
			"differ. Each RUN is an output directory.")
	cmd.Short = "Compare two runs"
	cmd.MaxArgs = 2
	cmd.Examples = []cli.Example{{Command: "dpt diff runs/lr-0.1 runs/lr-0.3"}}
	cmd.Run = func(_ context.Context, std cli.IO) error {
		if len(cmd.Args()) != 2 {
			return cmd.Usagef("got %s, want two output directories", format.Count(len(cmd.Args()), "run"))
		}
		a, err := readRun(cmd.Arg(0))
		if err != nil {
			return err
		}
		b, err := readRun(cmd.Args()[1])
		if err != nil {
			return err
		}
		return writeDiff(std.Out, a, b)
	}
	return cmd
}

func readRun(dir string) (*comparedRun, error) {
	job, err := outputs.ReadJobFile(dir)
	if err != nil {
		return nil, fmt.Errorf("run %s: %w", dir, err)
	}
	if job == nil {
		return nil, fmt.Errorf("%s: no job.json; pass the output directory of a run", dir)
	}
	steps, err := outputs.Steps(dir, 0, math.MaxInt64, math.MaxInt32)
	return &comparedRun{dir, job, steps}, err
}

// writeDiff prints the differing settings, the results and the point of divergence.
func writeDiff(w io.Writer, a, b *comparedRun) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "\t%s\t%s\n", a.dir, b.dir)
	x, y := reflect.ValueOf(a.Settings), reflect.ValueOf(b.Settings)
	for i := range x.NumField() {
		if v, u := x.Field(i).Interface(), y.Field(i).Interface(); !reflect.DeepEqual(v, u) {
			name, _, _ := strings.Cut(x.Type().Field(i).Tag.Get("json"), ",")
			fmt.Fprintf(t, "%s\t%v\t%v\n", name, brief(v), brief(u))
		}
	}
	for _, row := range []struct {
		name string
		of   func(r *comparedRun) string
	}{
		{"version", func(r *comparedRun) string { return r.Version }},
		{"status", func(r *comparedRun) string { return fmt.Sprintf("%s at step %d", r.Status, r.Step) }},
		{"best score", func(r *comparedRun) string {
			if r.Settings.EvalSplit == "" || r.BestScore == 0 {
				return "none"
			}
			return fmt.Sprintf("%.2f%% at step %d", r.BestScore, r.PromptStep)
		}},
		{"last loss", func(r *comparedRun) string {
			if len(r.steps) == 0 {
				return "none"
			}
			return fmt.Sprintf("%.4g", r.steps[len(r.steps)-1].Loss)
		}},
		{"training time", func(r *comparedRun) string {
			var seconds float64
			for _, s := range r.steps {
				seconds += s.Seconds
			}
			return fmt.Sprintf("%.4g s for %d", seconds, len(r.steps))
		}},
	} {
		fmt.Fprintf(t, "%s\t%s\t%s\n", row.name, row.of(a), row.of(b))
	}
	if err := t.Flush(); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "\n%s\n", divergence(a.steps, b.steps))
	return err
}

// brief abbreviates digests and shows empty strings as "none".
func brief(v any) any {
	if s, ok := v.(string); ok && s == "" {
		return "none"
	} else if ok && len(s) == 64 {
		return s[:12]
	}
	return v
}

// divergence describes the first step at which two runs' trainer states differ.
func divergence(a, b []outputs.StepLine) string {
	digests := map[int64]string{}
	for _, s := range a {
		digests[s.Step] = s.StateDigest
	}
	var last int64 // last is the latest step with equal digests.
	for _, s := range b {
		switch digest, ok := digests[s.Step]; {
		case !ok:
		case digest == s.StateDigest:
			last = s.Step
		case last == 0:
			return fmt.Sprintf("The trainer states differ from step %d on.", s.Step)
		default:
			return fmt.Sprintf("The trainer states are bitwise identical up to step %d, and differ from step %d on.",
				last, s.Step)
		}
	}
	if last == 0 {
		return "The runs have no step in common."
	}
	return fmt.Sprintf("The trainer states are bitwise identical in all common steps, up to step %d.", last)
}

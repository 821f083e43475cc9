package jobcmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"google.golang.org/grpc"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/progress"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/internal/format"
)

// watchPause is the time between two looks at the jobs with --watch.
const watchPause = time.Second

// Status returns the "dpt status" command.
func Status() *cli.Command {
	var f coordFlags
	var asJSON, watch bool
	cmd := cli.NewCommand("dpt status", "[--coord ADDRESS | --out DIR] [JOB ...]",
		"Lists a coordinator's jobs: those that are over, the one that runs, and those that wait; with names or ids, "+
			"only those jobs. Any coordinator answers, also one without a queue. With --out it lists what a directory "+
			"holds, whether anything runs there now or not: a run, several, or a sweep's runs, which go by their "+
			"numbers too.")
	cmd.Short = "List jobs and their progress"
	cmd.MaxArgs = 1 << 12
	cmd.Examples = []cli.Example{
		{Command: "dpt status --coord trainer:7070 --insecure --watch"},
		{Text: "How far is a run on this machine?", Command: "dpt status --out runs/cb"},
		{Text: "What did the third run of a sweep score?", Command: "dpt status --out runs/table1 3"},
	}
	g := cmd.Group("Coordinator")
	f.bindWithOut(g)
	g.Bool(&asJSON, "json", "a line of JSON for each job, with its evaluations")
	g.Bool(&watch, "watch", "show it again every second, until Ctrl-C")
	f.security.Bind(cmd.Group("Security"))
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		look := func(ctx context.Context) (*standing, error) {
			list, err := listJobs(ctx, &f, asJSON, cmd.Args()...)
			if err != nil {
				return nil, err
			}
			return standingOf(list), nil
		}
		if f.dir != "" {
			if err := f.checkOut(cmd); err != nil {
				return err
			}
			look = func(ctx context.Context) (*standing, error) { return f.lookAtDir(ctx, cmd, cmd.Args()) }
		} else if err := f.check(cmd); err != nil {
			return err
		} else if watch {
			a, err := f.asker()
			if err != nil {
				return err
			}
			patient, question := a.patient(cli.DefaultLog().Logger(std.Err)), questionOfJobs(asJSON, cmd.Args())
			look = func(ctx context.Context) (*standing, error) {
				list, err := askUntilAvailable(ctx, patient, question)
				if err != nil {
					return nil, err
				}
				return standingOf(list), nil
			}
		}
		write := writeJobs
		if asJSON {
			write = writeJobLines
		}
		if watch {
			return watchJobs(ctx, look, write, std)
		}
		s, err := look(ctx)
		if err != nil {
			return err
		}
		return write(std.Out, s)
	}
	return cmd
}

// standing is what dpt status shows: how jobs stand.
type standing struct {
	jobs    []*coordpb.Job
	runs    []int            // the number of each job in its sweep, from 1; nil without a sweep
	cluster *coordpb.Cluster // of the job that runs; nil if there is none
	remark  string           // the line below the table; "" for none
}

func standingOf(list *coordpb.JobList) *standing {
	return &standing{jobs: list.Jobs, cluster: list.Cluster, remark: describeCluster(list.Cluster)}
}

// watchJobs writes the jobs again and again, on a terminal in the same place, until ctx ends.
func watchJobs(
	ctx context.Context, look func(context.Context) (*standing, error), write func(io.Writer, *standing) error,
	std cli.IO,
) error {
	onTerminal := cli.IsTerminal(std.Out)
	for {
		s, err := look(ctx)
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		var text bytes.Buffer
		if err := write(&text, s); err != nil {
			return err
		}
		shown := text.String()
		if onTerminal { // over what is there, as clearing it all first would flicker
			shown = cursorHome + strings.ReplaceAll(shown, "\n", clearLine+"\n") + clearRest
		}
		if _, err := io.WriteString(std.Out, shown); err != nil {
			return err
		}
		select {
		case <-time.After(watchPause):
		case <-ctx.Done():
			return nil
		}
	}
}

// listJobs asks for jobs by their names or ids, or for all. It is an error if one is not there.
func listJobs(ctx context.Context, f *coordFlags, evaluations bool, names ...string) (*coordpb.JobList, error) {
	return askCoordinator(ctx, f, questionOfJobs(evaluations, names))
}

func questionOfJobs(evaluations bool, names []string) question[*coordpb.JobList] {
	return func(ctx context.Context, c grpc.ClientConnInterface) (*coordpb.JobList, error) {
		list, err := coordpb.NewJobsClient(c).List(ctx, &coordpb.ListJobs{Evaluations: evaluations, Names: names})
		if err != nil {
			return nil, err
		}
		found := map[string]bool{}
		for _, j := range list.Jobs {
			found[j.Id], found[j.Name] = true, true
		}
		for _, name := range names {
			if !found[name] {
				return nil, cli.Final(fmt.Errorf("no job has the name or id %q; dpt status lists all", name))
			}
		}
		return list, nil
	}
}

// writeJobs prints the jobs as a table, and below it what the one that runs waits for.
func writeJobs(w io.Writer, s *standing) error {
	w = cli.Printable(w)
	if len(s.jobs) == 0 {
		_, err := fmt.Fprintf(w, "no job yet; %s\n", s.remark)
		return err
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	if s.runs != nil {
		fmt.Fprint(t, "RUN\t")
	}
	fmt.Fprintln(t, "JOB\tSTATUS\tSTEP\tTIME\tLEFT\tLOSS\tSPEED\tBEST")
	for i, j := range s.jobs {
		var steps, took, left, loss, speed string
		if j.TotalSteps > 0 {
			steps = fmt.Sprintf("%d/%d", j.Step, j.TotalSteps)
			took = format.Duration(j.Seconds)
		}
		if j.SecondsLeft > 0 {
			left = format.Duration(j.SecondsLeft)
		}
		if j.Last != nil {
			loss = fmt.Sprintf("%.4f", j.Last.Loss)
			speed = fmt.Sprintf("%.0f tokens/s", j.Last.TokensPerSecond)
		}
		var remarks []string
		if j.Best != nil {
			remarks = append(remarks, fmt.Sprintf("%s at step %d", progress.Score(j.Best), j.Best.Step))
		}
		if j.Reason != "" {
			remarks = append(remarks, strings.Join(strings.Fields(j.Reason), " "))
		}
		if s.runs != nil {
			fmt.Fprintf(t, "%d\t", s.runs[i])
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", j.Name, j.Status, steps, took, left, loss, speed,
			strings.Join(remarks, "; "))
	}
	if err := t.Flush(); err != nil || s.remark == "" {
		return err
	}
	_, err := fmt.Fprintln(w, s.remark)
	return err
}

// describeCluster says in a line how many workers there are, and what is awaited.
func describeCluster(c *coordpb.Cluster) string {
	text := progress.Count(c.GetReady(), "worker") + " ready"
	if n := len(c.GetWorkers()); n > 0 && c.GetReady() == 0 { // between two jobs, or while a model loads
		text = progress.Count(n, "worker") + " connected"
	}
	if e := c.GetEvaluation(); e != nil {
		text += fmt.Sprintf("; evaluating step %d: %d of %d examples", e.Step, e.Done, e.Examples)
	}
	if waiting := c.GetWaiting(); waiting != "" {
		text += "; " + waiting
	}
	return text
}

// jobLine is a job as dpt status --json prints it.
type jobLine struct {
	Run         int             `json:"run,omitempty"` // its number in its sweep
	Job         string          `json:"job"`
	ID          string          `json:"id"`
	Status      string          `json:"status"`
	Reason      string          `json:"reason,omitempty"`
	Step        int64           `json:"step"`
	Steps       int64           `json:"steps"`
	Seconds     float64         `json:"seconds"`
	StateDigest string          `json:"state_digest,omitempty"`
	Settings    json.RawMessage `json:"settings,omitempty"`
	Evaluations []jobEvaluation `json:"evaluations,omitempty"`
	// Of a job that runs:
	Loss         float64 `json:"loss,omitempty"` // of the last step
	TokensPerSec float64 `json:"tokens_per_s,omitempty"`
	SecondsLeft  float64 `json:"seconds_left,omitempty"`
	Workers      int32   `json:"workers,omitempty"`
	Waiting      string  `json:"waiting,omitempty"`
}

type jobEvaluation struct {
	Step    int64           `json:"step"`
	Split   string          `json:"split"`
	Loss    float64         `json:"loss"`
	Score   float64         `json:"score"`
	Metrics json.RawMessage `json:"metrics"`
}

func writeJobLines(w io.Writer, s *standing) error {
	enc := json.NewEncoder(w)
	for i, j := range s.jobs {
		line := jobLine{
			Job:          j.Name,
			ID:           j.Id,
			Status:       j.Status,
			Reason:       j.Reason,
			Step:         j.Step,
			Steps:        j.TotalSteps,
			Seconds:      j.Seconds,
			StateDigest:  j.StateDigest,
			Settings:     j.Spec,
			Loss:         j.Last.GetLoss(),
			TokensPerSec: j.Last.GetTokensPerSecond(),
			SecondsLeft:  j.SecondsLeft,
			Workers:      j.Last.GetWorkers(),
		}
		if s.runs != nil {
			line.Run = s.runs[i]
		}
		if j.Status == string(fsm.Running) {
			line.Waiting = s.cluster.GetWaiting()
		}
		for _, e := range j.Evaluations {
			line.Evaluations = append(line.Evaluations, jobEvaluation{
				Step: e.Step, Split: e.Split, Loss: e.Loss, Score: e.Score, Metrics: e.Metrics,
			})
		}
		if err := enc.Encode(line); err != nil {
			return fmt.Errorf("job %s: %w", cmp.Or(j.Name, j.Id), err)
		}
	}
	return nil
}

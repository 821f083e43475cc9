package jobcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	tea "charm.land/bubbletea/v2"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
)

// Top returns the "dpt top" command.
func Top() *cli.Command {
	var f flags.Coordinator
	cmd := cli.NewCommand("dpt top", "[--coord ADDRESS | --out DIR]",
		"Show a live, full-screen view of the running job, its loss curve, the workers and the queue. Use the arrow "+
			"keys to select a job, Enter to open it, c to cancel it and q to quit.")
	cmd.Short = "Monitor jobs and workers in the terminal"
	cmd.Examples = []cli.Example{{Command: "dpt top --coord trainer:7070 --insecure"}}
	f.BindWithDir(cmd)
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		c, err := f.Connect(cmd)
		if err != nil {
			return err
		}
		if !cli.IsTerminal(std.Out) {
			return cmd.Usagef("standard output is not a terminal; use dpt status instead")
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		m := &topModel{ctx: ctx, jobs: coordpb.NewJobsClient(c)}
		_, err = tea.NewProgram(m, tea.WithContext(ctx), tea.WithInput(std.In), tea.WithOutput(std.Out),
			tea.WithoutSignalHandler()).Run()
		if ctx.Err() != nil {
			return nil
		}
		return errors.Join(err, m.err)
	}
	return cmd
}

// topModel is the bubbletea model of dpt top.
type topModel struct {
	topScreen
	ctx           context.Context
	jobs          coordpb.JobsClient
	width, height int
	loading       bool // loading is set while a refresh is in flight.
}

type (
	tickMsg   struct{}
	resultMsg string // resultMsg is the outcome of a cancellation.
)

func (m *topModel) Init() tea.Cmd { return func() tea.Msg { return tickMsg{} } }

func (m *topModel) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	switch msg := msg.(type) {
	case tea.WindowSizeMsg:
		m.width, m.height = msg.Width, msg.Height
	case tickMsg:
		return m, tea.Batch(m.refresh(), tea.Tick(refreshInterval, func(time.Time) tea.Msg { return tickMsg{} }))
	case view:
		m.loading = false
		if m.show(msg); m.err != nil {
			return m, tea.Quit
		}
	case resultMsg:
		m.message = string(msg)
		return m, m.refresh()
	case tea.KeyPressMsg:
		switch a := m.press(msg.String()); a.kind {
		case actionQuit:
			return m, tea.Quit
		case actionCancel:
			return m, m.cancel(a.job)
		case actionRefresh:
			return m, m.refresh()
		}
	}
	return m, nil
}

func (m *topModel) View() tea.View {
	// Under kubectl exec, the terminal initially reports a size of zero.
	v := tea.NewView(strings.Join(m.lines(cmp.Or(m.width, 80), cmp.Or(m.height, 24)), "\n"))
	v.AltScreen = true
	return v
}

func (m *topModel) refresh() tea.Cmd {
	if m.loading {
		return nil
	}
	m.loading = true
	opened := m.openedID
	return func() tea.Msg {
		v, err := fetchView(m.ctx, m.jobs, opened)
		if client.IsUnavailable(err) {
			return view{outage: fmt.Sprintf("coordinator is unavailable (%v); retrying", err)}
		}
		v.err = err
		return v
	}
}

func (m *topModel) cancel(j *coordpb.Job) tea.Cmd {
	return func() tea.Msg {
		result, err := m.jobs.Cancel(m.ctx, &coordpb.CancelJob{Job: j.Id})
		if err != nil {
			return resultMsg(fmt.Sprintf("cannot cancel %s: %v", j.Name, err))
		}
		return resultMsg(result.Name + " is " + result.Status)
	}
}

// view is the result of one refresh.
type view struct {
	list   *coordpb.JobList
	opened *coordpb.Job       // opened is the job in the detail view, if any.
	steps  []*coordpb.JobStep // steps samples the opened or running job.
	outage string             // outage describes why the coordinator is unavailable.
	err    error              // err is a fatal error.
}

// topPoints is the number of steps sampled for the loss curve.
const topPoints = 512

func fetchView(ctx context.Context, jobs coordpb.JobsClient, opened string) (v view, err error) {
	if v.list, err = jobs.List(ctx, &coordpb.ListJobs{}); err != nil {
		return v, err
	}
	shown := v.running()
	if opened != "" {
		list, err := jobs.List(ctx, &coordpb.ListJobs{Names: []string{opened}, Evaluations: true})
		if err != nil {
			return v, err
		}
		if n := len(list.Jobs); n > 0 {
			v.opened = list.Jobs[n-1]
			shown = v.opened
		}
	}
	if shown != nil && shown.Step > 0 {
		steps, err := jobs.Steps(ctx, &coordpb.ListSteps{Job: shown.Id, Points: topPoints})
		if err != nil {
			return v, err
		}
		v.steps = steps.Steps
	}
	return v, nil
}

func (v *view) running() *coordpb.Job {
	for _, j := range v.list.GetJobs() {
		if j.Status == string(fsm.Running) {
			return j
		}
	}
	return nil
}

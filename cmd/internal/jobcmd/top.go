package jobcmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"
	"google.golang.org/grpc"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
)

// Control sequences of a terminal: a screen of one's own without a cursor, and back (xterm); the
// upper left corner; clear the rest of the line, and of the screen (ECMA-48).
const (
	ownScreen, oldScreen             = "\x1b[?1049h\x1b[?25l", "\x1b[?25h\x1b[?1049l"
	cursorHome, clearLine, clearRest = "\x1b[H", "\x1b[K", "\x1b[J"
)

// Top returns the "dpt top" command.
func Top() *cli.Command {
	var f coordFlags
	cmd := cli.NewCommand("dpt top", "[--coord ADDRESS | --out DIR]",
		"Shows the job that runs, with the course of its loss, its workers and the queue, on the whole terminal, "+
			"until q or Ctrl-C. It goes on through a change of the leader. Keys: up and down choose a job, Enter says "+
			"all about it, c cancels it, once you have said yes.")
	cmd.Short = "Monitor jobs and workers in the terminal"
	cmd.Examples = []cli.Example{{Command: "dpt top --coord trainer:7070 --insecure"}}
	f.bindWithOut(cmd.Group("Coordinator"))
	f.security.Bind(cmd.Group("Security"))
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := f.check(cmd); err != nil {
			return err
		}
		out, ok := std.Out.(*os.File)
		if !ok || !cli.IsTerminal(out) {
			return cmd.Usagef("standard output is no terminal, want one; dpt status prints the same once")
		}
		a, err := f.asker()
		if err != nil {
			return err
		}

		if _, err := io.WriteString(out, ownScreen); err != nil {
			return err
		}
		defer func() { _, _ = io.WriteString(out, oldScreen) }()
		if in, ok := std.In.(*os.File); ok && cli.IsTerminal(in) {
			before, err := term.MakeRaw(int(in.Fd()))
			if err != nil {
				return fmt.Errorf("read keys from the terminal: %w", err)
			}
			defer func() { _ = term.Restore(int(in.Fd()), before) }()
		}
		ctx, cancel := context.WithCancel(ctx)
		keys := make(chan key)
		t := &topLoop{asker: a, out: out, keys: keys, answers: make(chan view), told: make(chan string)}
		defer t.running.Wait()
		defer cancel()
		t.running.Go(func() { readKeys(ctx, std.In, keys) })
		return t.run(ctx)
	}
	return cmd
}

// topLoop shows the screen, and passes on what the user wants.
type topLoop struct {
	asker   *asker
	out     *os.File
	keys    <-chan key
	answers chan view
	told    chan string // how a wish has ended

	screen  topScreen
	running sync.WaitGroup // the goroutines
}

func (t *topLoop) run(ctx context.Context) error {
	asking, again := false, false // whether an answer is due, and another wanted at once after it
	next := time.NewTimer(0)
	defer next.Stop()
	for {
		select {
		case <-next.C:
			if again = asking; !asking {
				asking = true
				opened := t.screen.openedID
				t.running.Go(func() { t.ask(ctx, opened) })
			}
			continue
		case v := <-t.answers:
			if v.err != nil {
				return v.err
			}
			if t.screen.show(v); v.trouble == "" {
				if asking = false; again {
					next.Reset(0)
				} else {
					next.Reset(watchPause)
				}
			}
		case text := <-t.told:
			t.screen.message = text
			next.Reset(0)
		case k := <-t.keys:
			switch wish := t.screen.press(k); wish.kind {
			case wishQuit:
				return nil
			case wishCancel:
				t.running.Go(func() { t.cancel(ctx, wish.job) })
			case wishLook:
				next.Reset(0)
			}
		case <-ctx.Done():
			return nil
		}
		if err := t.draw(); err != nil {
			return err
		}
	}
}

func (t *topLoop) draw() error {
	width, height, err := term.GetSize(int(t.out.Fd()))
	if err != nil {
		return fmt.Errorf("ask the terminal for its size: %w", err)
	}
	if width == 0 || height == 0 { // kubectl exec tells the size a moment later
		width, height = 80, 24
	}
	text := strings.Join(t.screen.lines(width, height), clearLine+"\r\n")
	_, err = io.WriteString(t.out, cursorHome+text+clearLine+clearRest)
	return err
}

// ask gets a view, however long that takes, and says meanwhile that no coordinator answers.
func (t *topLoop) ask(ctx context.Context, opened string) {
	answer := func(v view) {
		select {
		case t.answers <- v:
		case <-ctx.Done():
		}
	}
	patient := &patience{asker: t.asker, notify: func(why error) {
		answer(view{trouble: fmt.Sprintf("no coordinator answers (%v); trying again until one does", why)})
	}}
	v, err := askUntilAvailable(ctx, patient, func(ctx context.Context, c grpc.ClientConnInterface) (view, error) {
		return askForView(ctx, c, opened)
	})
	v.err = err
	answer(v)
}

// cancel ends a job, and says how that went.
func (t *topLoop) cancel(ctx context.Context, job *coordpb.Job) {
	wanted := &coordpb.CancelJob{Job: job.Id}
	ended, err := askReplicas(ctx, t.asker,
		func(ctx context.Context, c grpc.ClientConnInterface) (*coordpb.Job, error) {
			return coordpb.NewJobsClient(c).Cancel(ctx, wanted)
		})
	text := fmt.Sprintf("%s is not cancelled: %v", job.Name, err)
	if err == nil {
		text = fmt.Sprintf("%s is %s", ended.Name, ended.Status)
	}
	select {
	case t.told <- text:
	case <-ctx.Done():
	}
}

// view is what dpt top has been told.
type view struct {
	list    *coordpb.JobList
	opened  *coordpb.Job       // with its evaluations; nil unless the user has opened one
	steps   []*coordpb.JobStep // of it, or of the job that runs, evenly spread
	trouble string             // "" while a coordinator answers; then the rest is empty
	err     error              // that ends the program
}

// topPoints are the steps that the course of the loss is drawn from.
const topPoints = 512

func askForView(ctx context.Context, c grpc.ClientConnInterface, opened string) (v view, err error) {
	jobs := coordpb.NewJobsClient(c)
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

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
)

// Exit codes of every program.
const (
	ExitDone        = 0
	ExitFailed      = 1 // another attempt may succeed
	ExitUsage       = 2
	ExitFinal       = 3   // another attempt would end the same way
	ExitInterrupted = 130 // at the second interrupt, without cleaning up
)

// IO is the streams of a program; in tests they are buffers.
type IO struct {
	In       io.Reader
	Out, Err io.Writer
}

// UsageError is a mistake of the user on the command line. Message is one sentence that names the
// flag, what was found and what is wanted.
type UsageError struct {
	Command string // the command whose help explains the usage
	Message string
}

func (e *UsageError) Error() string {
	return fmt.Sprintf("%s (see %s --help)", e.Message, e.Command)
}

// FinalError is a failure that another attempt would not change, such as a job that has failed
// because of its data, or a refusal.
type FinalError struct{ Err error }

func (e *FinalError) Error() string { return e.Err.Error() }
func (e *FinalError) Unwrap() error { return e.Err }

// Permanent returns true. [Run] recognizes any error that has this method.
func (e *FinalError) Permanent() bool { return true }

// Final marks an error as one that another attempt would not change; nil stays nil.
func Final(err error) error {
	if err == nil {
		return nil
	}
	return &FinalError{err}
}

// Interrupted is the cause of a context that a signal cancelled; context.Cause(ctx) returns it.
type Interrupted struct{ Signal os.Signal }

func (e *Interrupted) Error() string { return fmt.Sprintf("stopped by signal: %v", e.Signal) }

// Main runs the program on the process's arguments and streams and exits with its code. The first
// SIGINT or SIGTERM cancels the context with cause *[Interrupted]; the second ends the process.
func Main(root *Command, args []string) {
	target, _ := root.find(args)
	ctx, stop := WithSignals(context.Background(), target.Name, os.Stderr)
	code := Run(ctx, root, args, IO{In: os.Stdin, Out: os.Stdout, Err: os.Stderr})
	stop()
	os.Exit(code)
}

// WithSignals returns a context that the first SIGINT or SIGTERM cancels, with a line on w. The
// second signal exits the process with [ExitInterrupted]. stop releases the signals and ends the
// watcher.
func WithSignals(parent context.Context, name string, w io.Writer) (ctx context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(parent)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for caught := 0; ; caught++ {
			select {
			case s := <-signals:
				if caught > 0 {
					os.Exit(ExitInterrupted)
				}
				fmt.Fprintf(w, "%s: %v: stopping; once more ends at once\n", name, s)
				cancel(&Interrupted{Signal: s})
			case <-quit:
				return
			}
		}
	}()
	return ctx, func() {
		signal.Stop(signals)
		close(quit)
		<-done
		cancel(nil)
	}
}

// Run is Main without the process: it runs the program and returns its exit code. Where that is not
// 0, it writes one line to std.Err.
func Run(ctx context.Context, root *Command, args []string, std IO) int {
	target, rest := root.find(args)
	target.rawArgs = rest
	if target.DynamicFlags != nil {
		target.dynamicErr = target.DynamicFlags(rest)
	}
	cc := root.Cobra()
	cc.SetArgs(append([]string{}, args...)) // Cobra replaces a nil slice with os.Args.
	cc.SetIn(std.In)
	cc.SetOut(std.Out)
	cc.SetErr(std.Err)
	err := cc.ExecuteContext(ctx)
	var usage *UsageError
	switch {
	case err == nil:
		return ExitDone
	case errors.As(err, &usage):
		fmt.Fprintf(std.Err, "%s: %s\n", usage.Command, oneLine(err.Error()))
		return ExitUsage
	}
	// The cause of a cancellation says more than the bare error.
	if cause := context.Cause(ctx); cause != nil && err == context.Canceled {
		err = cause
	}
	fmt.Fprintf(std.Err, "%s: %s\n", target.Name, oneLine(err.Error()))
	var failure interface{ Permanent() bool }
	if errors.As(err, &failure) && failure.Permanent() {
		return ExitFinal
	}
	return ExitFailed
}

// oneLine joins the lines of a message. errors.Join makes messages with several lines.
func oneLine(message string) string {
	lines := strings.FieldsFunc(message, func(r rune) bool { return r == '\n' || r == '\r' })
	for i := range lines {
		lines[i] = strings.TrimSpace(lines[i])
	}
	return strings.Join(lines, "; ")
}

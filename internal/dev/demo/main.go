// Demo is the program behind "make demo". It trains the embedded model twice: on one worker, and on
// four workers and three replicas while it kills a worker and the leader. It fails unless both runs
// end in the same trainer state.
//
// Usage:
//
//	demo BIN_DIR OUT_DIR
//
// It writes to the first of OUT_DIR/1, OUT_DIR/2 and so on that does not exist.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"
)

const (
	steps          = 40
	killWorkerStep = 10
	killLeaderStep = 25
)

var jobFlags = []string{
	"--task", "cb", "--prompt-length", "20", "--max-target-length", "8",
	"--steps", strconv.Itoa(steps), "--eval-every", strconv.Itoa(steps),
}

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: demo BIN_DIR OUT_DIR")
		os.Exit(2)
	}

	if err := run(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}

func run(bin, parent string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	out, err := newRunDir(parent)
	if err != nil {
		return err
	}

	fmt.Printf("\nThe job tunes a prompt for the embedded toy T5:\n\n    JOB=%q\n", strings.Join(jobFlags, " "))
	single, err := trainOnOneWorker(ctx, bin, filepath.Join(out, "single"))
	if err != nil {
		return err
	}
	replicated, err := trainWithFailures(ctx, bin, filepath.Join(out, "cluster"))
	if err != nil {
		return err
	}

	if err := compare(os.Stdout, single, replicated); err != nil {
		return err
	}

	fmt.Printf("The adapters and logs are in %s.\n", out)
	fmt.Println("Next, follow docs/tutorial.md to train a published T5 on two workers in ten minutes.")
	return nil
}

// newRunDir creates a numbered directory in parent. In an earlier demo's directory, the jobs would
// resume instead of training, and emptying it could delete files of the user.
func newRunDir(parent string) (string, error) {
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return "", err
	}
	for n := 1; ; n++ {
		dir := filepath.Join(parent, strconv.Itoa(n))
		if err := os.Mkdir(dir, 0o755); !errors.Is(err, fs.ErrExist) {
			return dir, err
		}
	}
}

func trainOnOneWorker(ctx context.Context, bin, dir string) (summary, error) {
	c := newCluster(bin, dir)
	defer c.close()

	fmt.Print("\n1. Train on one worker.\n\n")
	trainer, err := c.start("train", "dpt", slices.Concat([]string{"train", "--out", c.path("train")}, jobFlags))
	if err != nil {
		return summary{}, err
	}
	fmt.Printf("    %s\n\n", trainer.command)

	c.leader = trainer
	return c.finish(ctx)
}

func trainWithFailures(ctx context.Context, bin, dir string) (summary, error) {
	c := newCluster(bin, dir)
	defer c.close()

	fmt.Print("\n2. Train on four workers and three replicas, and kill a worker and the leader.\n\n")
	workers, err := c.startReplicated([]string{"a", "b", "c"}, 4)
	if err != nil {
		return summary{}, err
	}

	if err := c.awaitStep(ctx, killWorkerStep); err != nil {
		return summary{}, err
	}
	workers[0].kill()
	fmt.Printf("  KILLED worker %s with SIGKILL\n", workers[0].name)

	if err := c.awaitStep(ctx, killLeaderStep); err != nil {
		return summary{}, err
	}
	c.leader.kill()
	fmt.Printf("  KILLED the leader, replica %s, with SIGKILL\n", c.leader.name)

	return c.finish(ctx)
}

// summary holds the fields that the demo needs from a coordinator's standard output.
type summary struct {
	Before      scores `json:"eval_before"`
	After       scores `json:"eval_after"`
	Majority    scores `json:"eval_majority"`
	StateDigest string `json:"state_digest"`
}

type scores struct {
	Accuracy float64 `json:"accuracy"`
}

// compare prints the results of both runs, and returns an error unless their states are equal.
func compare(w io.Writer, single, replicated summary) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	printRow := func(name string, s summary) {
		fmt.Fprintf(table, "%s\t%.1f to %.1f\t%s\n", name, s.Before.Accuracy, s.After.Accuracy, s.StateDigest)
	}
	fmt.Fprint(table, "\nRun\tAccuracy\tDigest of A, B and the optimizer's state\n")
	printRow("One worker", single)
	printRow("With failures", replicated)
	if err := table.Flush(); err != nil {
		return err
	}

	if single.StateDigest == "" || single.StateDigest != replicated.StateDigest {
		return errors.New("the digests differ, which is a bug; please report it with the logs of both runs")
	}
	_, err := fmt.Fprintf(w, "\nThe results are bitwise identical. Always predicting the majority class scores %.1f.\n",
		single.Majority.Accuracy)
	return err
}

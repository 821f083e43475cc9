package process

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/mini"
	"github.com/dptune/dpt/internal/testutil"
)

// A sweep that is resumed after SIGKILL and SIGTERM gives the same results as an uninterrupted one.
func TestSweepSurvivesKills(t *testing.T) {
	testutil.Extended(t)
	t.Parallel()
	dir := t.TempDir()
	data := filepath.Join(dir, "data")
	require.NoError(t, os.CopyFS(data, testutil.HeadSplits(mini.FS(), 64, 1, 1)))
	args := func(out string) []string {
		return []string{
			"sweep", "--preset", "custom", "--data", data, "--models", tinyModel, "--recipe", "paper",
			"--tasks", "cb,wic", "--methods", "dpt,pt", "--seeds", "1,2",
			"--prompt-lengths", "3", "--bottlenecks", "2", "--shots", "12", "--nodes", "2",
			"--batch-size", "4", "--epochs", "4", "--eval-every", "6", "--eval-split", "train", "--eval-first",
			"--max-source-length", "24", "--max-target-length", "2", "--out", out,
		}
	}

	stopped := regexp.MustCompile(`stopped by signal: terminated; [3-8] of 8 runs are finished; ` +
		`to resume, run: \S*dpt sweep --preset custom`)
	calm := start(t, "dpt", args(filepath.Join(dir, "calm"))...)

	out := filepath.Join(dir, "sweep")
	results := filepath.Join(out, "results.jsonl")
	for i, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		after := countLines(results) + 1 + i // The killed sweep may have finished another run.
		p := start(t, "dpt", args(out)...)
		for countLines(results) < after {
			select {
			case err := <-p.done:
				require.FailNow(t, fmt.Sprintf("the sweep ended by itself: %v: %s", err, p.stderr.String()))
			case <-time.After(5 * time.Millisecond):
			}
		}
		require.NoError(t, p.Process.Signal(signal))
		assert.Errorf(t, <-p.done, "the sweep ended well after %v", signal)

		log := p.stderr.String()
		if signal == syscall.SIGTERM {
			assert.Regexp(t, stopped, log)
			assert.Contains(t, log, " left=")
		}
	}

	p := start(t, "dpt", args(out)...)
	require.NoError(t, <-p.done, p.stderr.String())
	require.NoErrorf(t, <-calm.done, "reference: %s", calm.stderr.String())
	assert.Contains(t, p.stdout.String(), "Untuned model")
	assert.Contains(t, p.stdout.String(), filepath.Join(out, "report.html"))

	want := sweepResults(t, filepath.Join(dir, "calm"))
	got := sweepResults(t, out)
	require.Len(t, got, 8)
	require.Len(t, want, 8)

	for i, r := range got {
		assert.Equalf(t, want[i].Key, r.Key, "run %d", i)
		assert.Equalf(t, want[i].StateDigest, r.StateDigest, "run %d", i)
		assert.Equalf(t, want[i].Score, r.Score, "run %d", i)
		assert.Equalf(t, int64(12), r.Steps, "run %d", i)
		assert.Lenf(t, r.Evaluations, 3, "run %d", i)
	}
	text, err := os.ReadFile(filepath.Join(out, "report.md"))
	require.NoError(t, err, "report")
	assert.Contains(t, string(text), "8 of 8 runs are finished", "report")

	// Rerunning a finished sweep does nothing.
	again := start(t, "dpt", args(out)...)
	require.NoErrorf(t, <-again.done, "the finished sweep again: %s", again.stderr.String())
	assert.Equalf(t, 8, countLines(results), "the finished sweep again: %s", again.stderr.String())

	// An added seed trains only its own runs.
	grown := start(t, "dpt", append(args(out), "--seeds", "3")...)
	require.NoError(t, <-grown.done, grown.stderr.String())
	assert.Equal(t, 4, strings.Count(grown.stderr.String(), "run finished"))
	assert.Contains(t, grown.stdout.String(), "12 of 12 runs are finished")
}

// recorded reports whether a directory has all outputs of a finished job.
func recorded(dir string) bool {
	data, err := os.ReadFile(filepath.Join(dir, "job.json"))
	return err == nil && bytes.Contains(data, []byte(`"finished": true`))
}

// TestQueue exercises the job commands against a coordinator's queue.
func TestQueue(t *testing.T) {
	t.Parallel()
	out := t.TempDir()
	c := start(t, "dpt-coord", "--queue", "--local", "--workers", "1", "--listen", "127.0.0.1:0", "--out", out)

	addr := workerAddrOf(t, c)
	dpt := func(args ...string) (string, error) {
		p := start(t, "dpt", append(args[:1:1], append([]string{"--coord", addr}, args[1:]...)...)...)
		err := <-p.done
		return p.stdout.String() + p.stderr.String(), err
	}

	job := smallJob("")
	job = job[:len(job)-2] // Drop --out.

	// The first job blocks the other two until it is canceled.
	for _, j := range []struct{ name, steps string }{{"long", "1000000"}, {"unwanted", "1000000"}, {"short", "3"}} {
		text, err := dpt(append([]string{"submit", "--name", j.name, "--steps", j.steps}, job...)...)
		require.NoErrorf(t, err, "submit %s: %s", j.name, text)
	}

	text, err := dpt("next", "short")
	require.NoError(t, err, "next short")
	assert.Equal(t, "short is next\n", text, "next short")

	for _, name := range []string{"unwanted", "long"} {
		text, err := dpt("cancel", name)
		require.NoErrorf(t, err, "cancel %s", name)
		assert.Equalf(t, name+" is cancelled\n", text, "cancel %s", name)
	}

	fetched := t.TempDir()
	text, err = dpt("wait", "--fetch", fetched, "short")
	require.NoError(t, err, "wait")
	assert.Contains(t, text, "short is finished: step 3 of 3 in ", "wait")
	assert.Contains(t, text, "Mean training loss per token: ", "wait prints the summary of dpt train")
	assert.Regexp(t, `Read [\d.]+% of the \d+ training examples`, text, "wait")
	assert.Equal(t, 1, strings.Count(text, "job length"), "wait: %s", text)
	assert.Equal(t, testutil.ReadFile(t, out, "short", "adapter.safetensors"),
		testutil.ReadFile(t, fetched, "adapter.safetensors"),
		"the prompt that was fetched differs from the coordinator's")

	archive := start(t, "dpt", "fetch", "--coord", addr, "--out", "-", "short")
	assert.NoErrorf(t, <-archive.done, "fetch an archive: %s", archive.stderr.String())

	unpacked := t.TempDir()
	tar := exec.Command("tar", "x", "-C", unpacked)
	tar.Stdin = strings.NewReader(archive.stdout.String())
	tarOutput, err := tar.CombinedOutput()
	require.NoErrorf(t, err, "tar: %s", tarOutput)
	assert.Equal(t, testutil.ReadFile(t, out, "short", "adapter.safetensors"),
		testutil.ReadFile(t, unpacked, "short", "adapter.safetensors"),
		"the prompt in the archive differs from the coordinator's")

	finished := regexp.MustCompile(`(?m)^short +finished +3/3 `)
	cancelled := regexp.MustCompile(`(?m)^(long|unwanted) +cancelled `)
	ready := regexp.MustCompile(`(?m)^(1 worker (ready|connected)|0 workers ready)`)
	status, err := dpt("status")
	require.NoError(t, err)
	assert.Regexp(t, finished, status)
	assert.Len(t, cancelled.FindAllString(status, -1), 2)
	assert.Regexp(t, ready, status)

	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"status", "--json", "short"}, 0, `"status":"finished"`},
		{[]string{"status", "short", "none"}, 3, `no job has the name or id "none"`},
		{[]string{"describe", "short"}, 0, "\nprompt_length "},
		{[]string{"describe", "short"}, 0, " job length steps=3 epochs="},
		{[]string{"logs", "short"}, 0, "Note: job length steps=3 epochs="},
		{[]string{"logs", "-f", "short"}, 0, "\nstep 3, epoch 1: loss "},
		{[]string{"logs", "--tail", "1", "short"}, 0, "step 3, epoch 1: loss "},
		{[]string{"wait", "long"}, 3, "job long is cancelled"},
		{[]string{"fetch", "unwanted"}, 3, "has no files for job unwanted"},
		{[]string{"submit", "--name", "short", "--task", "rte"}, 3, "with other settings"},
		{[]string{"submit", "--wait", "--name", "lost", "--data", out + "/no-data"}, 3, `no-data" does not exist`},
		{[]string{"resume", "short", "--steps", "6"}, 0, "short resumes after step 3"},
		{[]string{"wait", "short"}, 0, "short is finished: step 6 of 6"},
	} {
		text, err := dpt(c.args...)
		var exit *exec.ExitError
		code := 0
		if errors.As(err, &exit) {
			code = exit.ExitCode()
		}
		assert.Equalf(t, c.code, code, "dpt %v:\n%s", c.args, text)
		assert.Containsf(t, text, c.want, "dpt %v", c.args)
	}

	require.NoError(t, c.Process.Signal(syscall.SIGTERM))
	assert.NoErrorf(t, <-c.done, "stopped: %s", c.stderr.String())

	p := start(t, "dpt-coord", "--serve", "--task", "rte")
	assert.Error(t, <-p.done, "--serve with a job's flag")
	assert.Contains(t, p.stderr.String(), "--queue does not accept --task", "--serve with a job's flag")
}

// sweepResult is a line of a sweep's results.jsonl.
type sweepResult struct {
	Key         string            `json:"key"`
	Score       float64           `json:"best_score"`
	Steps       int64             `json:"step"`
	StateDigest string            `json:"state_digest"`
	Evaluations []json.RawMessage `json:"evaluations"`
}

// sweepResults returns the results of the sweep in dir, sorted by key.
func sweepResults(t *testing.T, dir string) []sweepResult {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, "results.jsonl"))
	require.NoError(t, err)

	var results []sweepResult
	for line := range strings.Lines(string(data)) {
		var result sweepResult
		require.NoError(t, json.Unmarshal([]byte(line), &result))
		results = append(results, result)
	}
	slices.SortFunc(results, func(a, b sweepResult) int { return strings.Compare(a.Key, b.Key) })
	return results
}

package process

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset/mini"
	"github.com/dptune/dpt/internal/testutil"
)

// A sweep that is resumed after SIGKILL and SIGTERM gives the same results as an uninterrupted one.
func TestSweepSurvivesKills(t *testing.T) {
	testutil.Extended(t)
	t.Parallel()
	dir := t.TempDir()
	data := filepath.Join(dir, "data")
	if err := os.CopyFS(data, testutil.HeadSplits(mini.FS(), 64, 1, 1)); err != nil {
		t.Fatal(err)
	}
	args := func(out string) []string {
		return []string{
			"sweep", "--preset", "custom", "--data", data, "--models", tinyModel,
			"--tasks", "cb,wic", "--methods", "dpt,pt", "--seeds", "1,2",
			"--prompt-lengths", "3", "--bottlenecks", "2", "--shots", "12", "--nodes", "2",
			"--batch-size", "4", "--epochs", "4", "--eval-every", "6", "--eval-split", "train", "--eval-first",
			"--max-source-length", "24", "--max-target-length", "2", "--out", out,
		}
	}
	stopped := regexp.MustCompile(`stopped by signal: terminated; [3-8] of 8 runs are finished; ` +
		`to resume, run: dpt sweep --preset custom`)
	calm := start(t, "dpt", args(filepath.Join(dir, "calm"))...)
	out := filepath.Join(dir, "sweep")
	results := filepath.Join(out, sweep.File)
	for i, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		after := countLines(results) + 1 + i // The killed sweep may have finished another run.
		p := start(t, "dpt", args(out)...)
		for countLines(results) < after {
			select {
			case err := <-p.done:
				t.Fatalf("the sweep ended by itself: %v: %s", err, p.stderr.String())
			case <-time.After(5 * time.Millisecond):
			}
		}
		if err := p.Process.Signal(signal); err != nil {
			t.Fatal(err)
		}
		if err := <-p.done; err == nil {
			t.Errorf("the sweep ended well after %v", signal)
		}
		log := p.stderr.String()
		if signal == syscall.SIGTERM && (!stopped.MatchString(log) || !strings.Contains(log, " left=")) {
			t.Errorf("the interrupted sweep printed %q", log)
		}
	}
	p := start(t, "dpt", args(out)...)
	if err := <-p.done; err != nil {
		t.Fatalf("%v: %s", err, p.stderr.String())
	}
	if err := <-calm.done; err != nil {
		t.Fatalf("reference: %v: %s", err, calm.stderr.String())
	}
	if want := filepath.Join(out, "report.html"); strings.TrimSpace(p.stdout.String()) != want {
		t.Errorf("printed %q, want %q", p.stdout.String(), want)
	}
	want, err := sweep.Read(filepath.Dir(strings.TrimSpace(calm.stdout.String())))
	if err != nil {
		t.Fatal(err)
	}
	got, err := sweep.Read(out)
	if err != nil {
		t.Fatal(err)
	}
	if len(got) != 8 || len(want) != 8 {
		t.Fatalf("%d results after kills and %d without, want 8 each", len(got), len(want))
	}
	for i, r := range got {
		if r.Key != want[i].Key || r.StateDigest != want[i].StateDigest || r.Score != want[i].Score || r.Steps != 12 ||
			len(r.Evaluations) != 3 {
			t.Errorf("run %d: %+v, reference %+v", i, r, want[i])
		}
	}
	text, err := os.ReadFile(filepath.Join(out, "report.md"))
	if err != nil || !strings.Contains(string(text), "8 of 8 runs are finished") {
		t.Errorf("report (%v): %s", err, text)
	}
	// Rerunning a finished sweep does nothing.
	again := start(t, "dpt", args(out)...)
	if err := <-again.done; err != nil || countLines(results) != 8 {
		t.Errorf("the finished sweep again: %v, %d results: %s", err, countLines(results), again.stderr.String())
	}
	other := start(t, "dpt", append(args(out), "--seeds", "3")...)
	if err := <-other.done; err == nil || !strings.Contains(other.stderr.String(), "holds a different sweep") {
		t.Errorf("another sweep in the same directory: %v: %s", err, other.stderr.String())
	}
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
		if text, err := dpt(append([]string{"submit", "--name", j.name, "--steps", j.steps}, job...)...); err != nil {
			t.Fatalf("submit %s: %v: %s", j.name, err, text)
		}
	}
	if text, err := dpt("next", "short"); err != nil || text != "short is next\n" {
		t.Errorf("next short: %v: %s", err, text)
	}
	for _, name := range []string{"unwanted", "long"} {
		if text, err := dpt("cancel", name); err != nil || text != name+" is cancelled\n" {
			t.Errorf("cancel %s: %v: %s", name, err, text)
		}
	}
	fetched := t.TempDir()
	if text, err := dpt("wait", "--fetch", fetched, "short"); err != nil ||
		!strings.Contains(text, "short is finished: step 3 of 3 in ") {
		t.Errorf("wait: %v: %s", err, text)
	}
	if !bytes.Equal(testutil.ReadFile(t, fetched, "adapter.safetensors"),
		testutil.ReadFile(t, out, "short", "adapter.safetensors")) {
		t.Error("the prompt that was fetched differs from the coordinator's")
	}
	archive := start(t, "dpt", "fetch", "--coord", addr, "--out", "-", "short")
	if err := <-archive.done; err != nil {
		t.Errorf("fetch an archive: %v: %s", err, archive.stderr.String())
	}
	unpacked := t.TempDir()
	tar := exec.Command("tar", "x", "-C", unpacked)
	tar.Stdin = strings.NewReader(archive.stdout.String())
	if text, err := tar.CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, text)
	}
	if !bytes.Equal(testutil.ReadFile(t, unpacked, "short", "adapter.safetensors"),
		testutil.ReadFile(t, out, "short", "adapter.safetensors")) {
		t.Error("the prompt in the archive differs from the coordinator's")
	}

	finished := regexp.MustCompile(`(?m)^short +finished +3/3 `)
	cancelled := regexp.MustCompile(`(?m)^(long|unwanted) +cancelled `)
	ready := regexp.MustCompile(`(?m)^(1 worker (ready|connected)|0 workers ready)`)
	status, err := dpt("status")
	if err != nil || !finished.MatchString(status) || len(cancelled.FindAllString(status, -1)) != 2 ||
		!ready.MatchString(status) {
		t.Errorf("status: %v:\n%s", err, status)
	}
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"status", "--json", "short"}, 0, `"status":"finished"`},
		{[]string{"status", "short", "none"}, 3, `no job has the name or id "none"`},
		{[]string{"describe", "short"}, 0, "\nprompt_length "},
		{[]string{"logs", "-f", "short"}, 0, "\nstep 3, epoch 1: loss "},
		{[]string{"logs", "--tail", "1", "short"}, 0, "step 3, epoch 1: loss "},
		{[]string{"wait", "long"}, 3, "job long is cancelled"},
		{[]string{"fetch", "unwanted"}, 3, "has no files for job unwanted"},
		{[]string{"submit", "--name", "short", "--task", "rte"}, 3, "with other settings"},
		{[]string{"submit", "--wait", "--name", "lost", "--data", out + "/no-data"}, 3, `no-data" does not exist`},
	} {
		text, err := dpt(c.args...)
		var exit *exec.ExitError
		code := 0
		if errors.As(err, &exit) {
			code = exit.ExitCode()
		}
		if code != c.code || !strings.Contains(text, c.want) {
			t.Errorf("dpt %v: exit code %d, want %d and %q:\n%s", c.args, code, c.code, c.want, text)
		}
	}
	if err := c.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := <-c.done; err != nil {
		t.Errorf("stopped: %v: %s", err, c.stderr.String())
	}
	p := start(t, "dpt-coord", "--serve", "--task", "rte")
	if err := <-p.done; err == nil || !strings.Contains(p.stderr.String(), "--queue does not accept --task") {
		t.Errorf("--serve with a job's flag: %v: %s", err, p.stderr.String())
	}
}

package process

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordtest"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/net/nettest"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/modeltest"
)

// These tests run the real programs as processes and send them real signals.

var (
	programs  string // programs is the directory of the built executables.
	tinyModel string // tinyModel is the directory of the test model.
)

// killWithParent makes Linux kill a process when the thread that started it ends, at the latest with
// this process. It is nil on other systems.
var killWithParent *syscall.SysProcAttr

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "dpt-programs")
	if err != nil {
		panic(err)
	}

	const cli = "github.com/dptune/dpt/cmd/internal/cli"
	build := exec.Command("go", "build", "-tags", buildTags,
		"-ldflags", "-s -w -X "+cli+".version=v0-test -X "+cli+".revision=0123abc",
		"-o", dir+string(filepath.Separator),
		"../../../../cmd/dpt-coord", "../../../../cmd/dpt-worker", "../../../../cmd/dpt")

	out, err := build.CombinedOutput()
	if err != nil {
		panic("go build: " + err.Error() + "\n" + string(out))
	}

	programs = dir
	cleanup := testutil.Isolate()
	// Use an empty fake Hub instead of the internet.
	hub := httptest.NewServer(http.NotFoundHandler())
	os.Setenv("HF_ENDPOINT", hub.URL)
	os.Setenv("HF_HOME", filepath.Join(dir, "hub"))
	os.Setenv("DPT_TLS_DIR", filepath.Join(dir, "tls"))
	code := modeltest.Main(m, &tinyModel)
	hub.Close()
	cleanup()
	os.RemoveAll(dir)
	os.Exit(code)
}

// smallJob returns the flags of a job whose steps take a few milliseconds.
func smallJob(out string, more ...string) []string {
	return append([]string{
		"--model", tinyModel, "--task", "cb", "--shots", "16", "--batch-size", "4",
		"--prompt-length", "4", "--bottleneck", "2", "--max-source-length", "32", "--max-target-length", "4",
		"--eval-every", "-1", "--out", out,
	}, more...)
}

// newNetwork makes n hosts. It skips the test where that is not possible.
func newNetwork(t *testing.T, n int) *nettest.Network {
	t.Helper()
	nw, err := nettest.NewNetwork(n)
	if err != nil {
		testutil.LacksRoot(t, "%v", err)
	}
	t.Cleanup(nw.Close)
	return nw
}

type process struct {
	*exec.Cmd
	t              *testing.T
	stdout, stderr testutil.Output
	done           chan error
}

// start runs a program: one of the built ones, or an absolute path.
func start(t *testing.T, program string, args ...string) *process {
	t.Helper()
	return startIn(t, nil, program, args...)
}

// startIn is like start with extra environment variables.
func startIn(t *testing.T, env []string, program string, args ...string) *process {
	t.Helper()
	if !filepath.IsAbs(program) {
		program = filepath.Join(programs, program)
	}
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), env...)
	return startWith(t, cmd, (*exec.Cmd).Start)
}

// startWith starts cmd by calling start, and captures its output.
func startWith(t *testing.T, cmd *exec.Cmd, start func(*exec.Cmd) error) *process {
	t.Helper()
	p := &process{Cmd: cmd, t: t, done: make(chan error, 1)}
	p.Stdout = &p.stdout
	p.Stderr = &p.stderr
	require.NoError(t, start(cmd))

	go func() {
		err := p.Wait()
		p.stdout.End()
		p.stderr.End()
		p.done <- err
	}()
	t.Cleanup(func() { _ = p.Process.Kill() })
	return p
}

// wait returns the exit code.
func (p *process) wait() int {
	p.t.Helper()
	select {
	case err := <-p.done:
		var exit *exec.ExitError
		if err != nil {
			require.ErrorAs(p.t, err, &exit)
		}

		return p.ProcessState.ExitCode()
	case <-time.After(10 * time.Minute): // This only detects a hang, so it must allow for a busy machine.
		require.FailNow(p.t, fmt.Sprintf("%s did not exit", p.Path))
	}

	return -1
}

func (p *process) mustEnd(code int) {
	p.t.Helper()
	require.Equalf(p.t, code, p.wait(), "stdout: %s\nstderr: %s", p.stdout.String(), p.stderr.String())
}

// countLines counts the lines of a file; 0 while it does not exist.
func countLines(path string) int {
	data, err := os.ReadFile(path)
	if err != nil {
		return 0
	}
	return bytes.Count(data, []byte("\n"))
}

// awaitLines waits until the file has n lines.
func awaitLines(t *testing.T, path string, n int) {
	t.Helper()
	testutil.Eventually(t, fmt.Sprintf("%d lines in %s", n, path), func() bool { return countLines(path) >= n })
}

// The dpt executable acts as whichever program it is named after, and reports the linked version.
func TestMultiCallExecutable(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, name := range []string{"dpt", "dpt-coord", "dpt-worker"} {
		path := filepath.Join(dir, name)
		require.NoError(t, os.Symlink(filepath.Join(programs, "dpt"), path))
		p := start(t, path, "--version")
		p.mustEnd(0)
		got := p.stdout.String()
		want := name + " v0-test\ncommit 0123abc\n"
		assert.Truef(t, strings.HasPrefix(got, want), "%s --version prints %q, want %q first", name, got, want)
	}

	// Both local and external workers work with the multi-call executable.
	alone := filepath.Join(dir, "alone")
	joined := filepath.Join(dir, "joined")
	start(t, filepath.Join(dir, "dpt-coord"), smallJob(alone, "--steps", "4", "--local")...).mustEnd(0)
	coord := start(t, filepath.Join(dir, "dpt-coord"), smallJob(joined, "--steps", "4", "--log-format", "json",
		"--listen", "127.0.0.1:0")...)
	start(t, filepath.Join(dir, "dpt-worker"), "--coord", workerAddrOf(t, coord)).mustEnd(0)
	coord.mustEnd(0)
	assert.Equal(t, testutil.ReadFile(t, joined, "adapter.safetensors"),
		testutil.ReadFile(t, alone, "adapter.safetensors"), "the prompts of two runs differ")
}

// untilLongEnough calls disturb with ever longer jobs, each in a new directory, until it reports that its
// job did not end too soon. It returns the arguments of that call.
//
// Steps take milliseconds, and a test learns of them only after the outputs are written, so no fixed
// length is enough on a fast machine with a busy disk.
func untilLongEnough(t *testing.T, disturb func(out, steps string) bool) (out, steps string) {
	for n := 60; ; n *= 4 {
		out = t.TempDir()
		steps = strconv.Itoa(n)
		if disturb(out, steps) {
			return out, steps
		}
		t.Logf("a job of %d steps ended too soon", n)
	}
}

func TestResumeIsBitwiseIdentical(t *testing.T) {
	t.Parallel()
	testutil.DefaultInterrupts(t)
	startCut := func(out, steps string) *process {
		return start(t, "dpt-coord", smallJob(out, "--steps", steps, "--local", "--nodes", "2")...)
	}
	cut, steps := untilLongEnough(t, func(out, steps string) bool {
		metrics := filepath.Join(out, "metrics.jsonl")
		for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGKILL} {
			done := countLines(metrics)
			p := startCut(out, steps)
			testutil.Eventually(t, "ten more steps", func() bool {
				return p.hasExited() || countLines(metrics) >= done+10
			})
			_ = p.Process.Signal(signal) // It may have finished.
			code := p.wait()

			job, err := run.Open(out)
			require.NoError(t, err)
			require.NotNil(t, job, p.stderr.String())
			if job.Finished {
				return false
			}
			if signal == syscall.SIGKILL {
				continue
			}
			if signal == syscall.SIGINT {
				assert.Equal(t, "signal: interrupt", p.ProcessState.String(), "Ctrl-C must end a shell loop too")
			} else {
				assert.Equal(t, 1, code)
			}
			assert.Containsf(t, p.stderr.String(), "to resume, run: "+programs+"/dpt-coord ", "%v", signal)

			checkStopped(t, out)
		}
		return true
	})
	startCut(cut, steps).mustEnd(0)

	whole := t.TempDir()
	reference := start(t, "dpt-coord", smallJob(whole, "--steps", steps, "--local", "--nodes", "1")...)
	reference.mustEnd(0)
	out := reference.stdout.String()
	assert.Contains(t, out, "training loss", "the summary lacks the loss or the prompt's path")
	assert.Contains(t, out, filepath.Join(whole, "adapter.safetensors"),
		"the summary lacks the loss or the prompt's path")
	assert.Equal(t, testutil.ReadFile(t, cut, "adapter.safetensors"),
		testutil.ReadFile(t, whole, "adapter.safetensors"), "adapter.safetensors of the interrupted run differs")
}

// Workers without --dtype continue a job in the dtype that it started with.
func TestResumeFollowsTheDType(t *testing.T) {
	t.Parallel()
	out := t.TempDir()
	args := smallJob(out, "--steps", "100000", "--local")
	metrics := filepath.Join(out, "metrics.jsonl")

	for _, flags := range [][]string{{"--dtype", "bf16"}, nil} {
		done := countLines(metrics)
		p := start(t, "dpt-coord", append(args, flags...)...)
		awaitLines(t, metrics, done+10)
		require.NoError(t, p.Process.Signal(syscall.SIGTERM))
		p.mustEnd(1)
		assert.Containsf(t, p.stderr.String(), "cpu/bf16/", "flags %q", flags)
	}
}

// checkStopped verifies that an interrupted job's last prompt was written, matches the raft log and
// can be loaded.
func checkStopped(t *testing.T, out string) {
	t.Helper()
	var job run.Run
	require.NoError(t, json.Unmarshal(testutil.ReadFile(t, out, "job.json"), &job))
	assert.Equal(t, outputs.Stopped, job.Status, "job.json of a stopped job")
	assert.False(t, job.Finished, "job.json of a stopped job")
	assert.Equal(t, job.Step, job.AdapterStep, "job.json of a stopped job")

	log, err := coordtest.OpenLog(filepath.Join(out, "state"), slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer log.Close()
	written, err := adapter.Read(filepath.Join(out, "adapter.safetensors"))
	require.NoError(t, err)
	got := written.Metadata["step"]
	want := fmt.Sprint(log.Machine.Step())
	assert.Equalf(t, want, got, "a stopped job wrote the adapter of step %s, want the log's last step", got)

	start(t, "dpt", "predict", "--model", tinyModel, "--adapter", filepath.Join(out, "adapter")).mustEnd(0)
}

// Training and evaluation work without --model and --data.
func TestEverythingEmbedded(t *testing.T) {
	t.Parallel()
	out := t.TempDir()
	start(t, "dpt-coord", "--local", "--nodes", "2", "--shots", "4", "--batch-size", "4", "--steps", "2",
		"--prompt-length", "4", "--bottleneck", "2", "--max-source-length", "48", "--eval-every", "-1",
		"--out", out).mustEnd(0)
	lines := bytes.Count(testutil.ReadFile(t, out, "metrics.jsonl"), []byte("\n"))
	assert.Equal(t, 2, lines, "want one for each of 2 steps")

	eval := start(t, "dpt", "eval", "--adapter", filepath.Join(out, "adapter.safetensors"), "--limit", "2",
		"--max-target-length", "2")
	eval.mustEnd(0)
	printed := eval.stdout.String()
	warned := eval.stderr.String()
	assert.Equal(t, 2, strings.Count(warned, "\n"))
	assert.Contains(t, warned, "toy job")
	assert.Contains(t, warned, "inputs were truncated")
	assert.Contains(t, printed, `"task":"rte","split":"val"`, "want a report and only a truncation warning")
}

func TestWorkerCrashesDoNotChangeResults(t *testing.T) {
	testutil.Extended(t)
	t.Parallel()
	hurt, steps := untilLongEnough(t, func(out, steps string) bool {
		coord := start(t, "dpt-coord", smallJob(out, "--steps", steps, "--nodes", "2", "--listen", "127.0.0.1:0",
			"--log-format", "json", "--heartbeat-timeout", "1s")...)
		addr := workerAddrOf(t, coord)
		first := start(t, "dpt-worker", "--coord", addr, "--cpu")
		second := start(t, "dpt-worker", "--coord", addr)
		metrics := filepath.Join(out, "metrics.jsonl")
		awaitLines(t, metrics, 5)
		killErr := first.Process.Kill() // A signal fails if the worker has already exited with its job.

		third := start(t, "dpt-worker", "--coord", addr)
		awaitLines(t, metrics, 15)
		stopErr := third.Process.Signal(syscall.SIGSTOP) // The connection stays open.
		coord.mustEnd(0)
		second.mustEnd(0)
		return killErr == nil && stopErr == nil
	})

	whole := t.TempDir()
	start(t, "dpt-coord", smallJob(whole, "--steps", steps, "--local", "--nodes", "1")...).mustEnd(0)
	assert.Equal(t, testutil.ReadFile(t, hurt, "adapter.safetensors"),
		testutil.ReadFile(t, whole, "adapter.safetensors"),
		"adapter.safetensors of the run with killed workers differs")
}

// workersPort finds the address for workers in a coordinator's log, in either format.
var workersPort = regexp.MustCompile(`listening for workers.*?address"?[=:]"?([^"\s]+)`)

// workerAddrOf waits until a coordinator listens for workers and returns the address.
func workerAddrOf(t *testing.T, p *process) string {
	t.Helper()
	testutil.Eventually(t, "the coordinator's address", func() bool {
		return p.hasExited() || workersPort.MatchString(p.stderr.String())
	})
	match := workersPort.FindStringSubmatch(p.stderr.String())
	require.NotNilf(t, match, "the coordinator exited without logging its address:\n%s", &p.stderr)
	return match[1]
}

func TestUsageErrors(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		program string
		args    []string
		code    int
		says    string
	}{
		{"unknown flag", "dpt-coord", []string{"--node", "4"}, 2, "did you mean --nodes?"},
		{"flag out of range", "dpt-coord", []string{"--bottleneck", "0"}, 2, "--bottleneck 0: want a positive number"},
		{"bottleneck of a method without", "dpt-coord", []string{"--method", "pt", "--bottleneck", "4"}, 2,
			"--bottleneck: 4, want it omitted with method pt"},
		{"task twice", "dpt-coord", []string{"--task", "rte,cb,rte"}, 2, "want one of boolq, cb"},
		{"mixture of one task", "dpt-coord", []string{"--mixture", "equal"}, 2, "--mixture: equal, want several tasks"},
		{"unknown task", "dpt-coord", []string{"--task", "squad"}, 2, "want one of boolq, cb"},
		{"micro-batch beyond the batch", "dpt-coord", []string{"--batch-size", "4", "--micro-batch", "5"}, 2,
			"--micro-batch: 5, want 1 to the batch size, 4"},
		{"malformed token", "dpt-worker", []string{"--token", "dpt1.0"}, 2, "--token: the join token is malformed"},
		{"half of TLS", "dpt-coord", []string{"--tls-cert", "a.pem"}, 2, "--tls-cert without --tls-key and --tls-ca"},
		{"TLS and not", "dpt-worker", []string{"--tls-cert", "a", "--tls-key", "b", "--tls-ca", "c", "--insecure"}, 2,
			"--insecure and --tls-cert are mutually exclusive"},
		{"missing certificate", "dpt-coord", []string{"--tls-cert", "nowhere", "--tls-key", "b", "--tls-ca", "c"}, 3,
			"TLS certificate: open nowhere: no such file"},
		{"peers without id", "dpt-coord", []string{"--peers", "a=127.0.0.1:1"}, 2, "--peers requires --id"},
		{"id without peers", "dpt-coord", []string{"--id", "a"}, 2, "--id has no effect without --peers"},
		{"id not among the peers", "dpt-coord", []string{"--id", "b", "--peers", "a=127.0.0.1:1"}, 2,
			"--id b: want one of --peers"},
		{"peer without id", "dpt-coord", []string{"--id", "a", "--peers", "127.0.0.1:1"}, 2, "want ID=HOST:PORT"},
		{"peer twice", "dpt-coord", []string{"--id", "a", "--peers", "a=127.0.0.1:1,b=127.0.0.1:1,c=127.0.0.1:2"}, 2,
			"b=127.0.0.1:1 repeats an ID or address"},
		{"missing data", "dpt-coord", []string{"--listen=127.0.0.1:0", "--model=embedded", "--data=nowhere"},
			3, "nowhere"},
		{"missing model", "dpt-coord", []string{"--listen", "127.0.0.1:0", "--model", "nowhere"}, 3,
			"404 Not Found for model nowhere"},
		{"missing init", "dpt-coord", []string{"--listen", "127.0.0.1:0", "--init", "nowhere.safetensors"}, 3,
			"nowhere.safetensors"},
		{"unlabeled split", "dpt-coord", []string{"--listen", "127.0.0.1:0", "--eval-split", "test"}, 2,
			"--eval-split test"},
		{"GPU without CUDA", "dpt-worker", []string{"--gpu", "0"}, 4,
			"gpu 0: this build has no CUDA engine (build it with make gpu); to train without a GPU, pass --cpu"},
		{"GPUs for the workers of others", "dpt-coord", []string{"--gpus", "2"}, 2,
			"--gpus has no effect without local workers; pass --gpu N to each dpt-worker"},
		{"workers without a GPU", "dpt-coord", []string{"--local", "--gpus", "2", "--nodes", "3"}, 2,
			"--gpus 2 and --nodes 3, want one worker for each GPU"},
		{"GPUs without CUDA", "dpt-coord", []string{"--local", "--gpus", "2"}, 3,
			"gpu 0: this build has no CUDA engine"},
		{"local workers' type", "dpt-coord", []string{"--local", "--dtype", "f8"}, 2, "--dtype f8: want f32"},
		{"a worker's type", "dpt-worker", []string{"--dtype", "fp16"}, 2, "--dtype fp16: want f32"},
		{"a list for --gpu", "dpt-worker", []string{"--gpu", "0,1"}, 2, "run the command once for each"},
		{"a list for --gpus", "dpt-coord", []string{"--local", "--gpus", "0,1"}, 2, "CUDA_VISIBLE_DEVICES"},
		{"both devices", "dpt-worker", []string{"--gpu", "0", "--cpu"}, 2, "mutually exclusive"},
		{"no port", "dpt-worker", []string{"--coord", "localhost"}, 2, "want HOST:PORT"},
		{"help", "dpt-coord", []string{"--help"}, 0, ""},
		{"version", "dpt-worker", []string{"--version"}, 0, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			args := c.args
			if c.program == "dpt-coord" && c.code != 0 {
				args = append(args, "--out", t.TempDir())
			}
			p := start(t, c.program, args...)
			p.mustEnd(c.code)
			lines := strings.Split(strings.TrimSpace(p.stderr.String()), "\n")
			assert.Contains(t, lines[len(lines)-1], c.says)

			if c.code == 2 {
				assert.Len(t, lines, 1, "lines on standard error")
			}
			if c.code == 0 {
				assert.NotEmpty(t, p.stdout.String())
				assert.Empty(t, p.stderr.String())
			}
		})
	}
}

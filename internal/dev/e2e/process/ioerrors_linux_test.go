package process

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/worker"
)

// These tests fail each file operation of a program in turn, as SQLite's do: once, and then for the
// rest of the process. The program must either succeed or ask for a restart with the real error,
// and the same command must then produce the undisturbed result. The errors never come from the file
// system, so the directories are in memory, where thousands of runs need not wait for a disk.

var ioRepeats = flag.Int("io-repeats", 2, "fail up to this many operations with the same system call and file")

const ioJob = "--listen 127.0.0.1:0 --model model --data data/train.csv --val-data data/val.csv " +
	"--text-column text --target-column title --prompt-length 2 --prompt-layers input --batch-size 1 " +
	"--max-source-length 4 --max-target-length 2 --out run"

// ioSweep is a command whose file operations fail.
type ioSweep struct {
	template string // template is the directory in which the command starts.
	// run runs the command and its counterpart in the injector's directory.
	run func(t *testing.T, in *injector) *process
	// only is a regular expression for the paths that no other sweep covers, or empty for all.
	only string
}

func TestIOErrorsOfACoordinator(t *testing.T) {
	testutil.Extended(t)
	t.Setenv("TMPDIR", testutil.MemoryDir())
	first := func(t *testing.T, in *injector) *process { return coordinate(t, in, "--steps 1") }
	finished := ioTemplate(t)
	first(t, &injector{root: finished}).mustSucceed()

	t.Run("start", ioSweep{template: ioTemplate(t), run: first}.test)
	t.Run("resume", ioSweep{
		template: finished,
		run:      func(t *testing.T, in *injector) *process { return coordinate(t, in, "--steps 2 --resume") },
		only:     `^run($|/(state|job\.json|metrics\.jsonl|eval\.jsonl|tensorboard))`,
	}.test)

	template := ioTemplate(t)
	initial := testutil.ReadFile(t, finished, "run", adapter.FileName)
	secret, err := auth.NewSecret()
	require.NoError(t, err)
	require.NoError(t, os.Mkdir(filepath.Join(template, "input"), 0o755))
	for name, content := range map[string]string{
		adapter.FileName: string(initial), "secret": secret.Reveal(), "token": secret.NewToken().Reveal(),
		"dpt.toml": "secret-file = 'input/secret'\ntoken-file = 'input/token'\n",
	} {
		testutil.WriteFile(t, filepath.Join(template, "input", name), []byte(content))
	}
	t.Run("user's CA and initial adapter", ioSweep{
		template: template,
		run: func(t *testing.T, in *injector) *process {
			coord, _ := runBoth(t, in, "--init input", &injector{root: in.root}, "")
			return coord
		},
		only: `^(home(/dpt(/tls(/\.?ca.*)?)?)?|input(/adapter\.safetensors.*)?)$`,
	}.test)
	t.Run("secret and token", ioSweep{
		template: template,
		run: func(t *testing.T, in *injector) *process {
			coord, _ := runBoth(t, in, "--config input/dpt.toml", &injector{root: in.root}, "--token-file input/token")
			return coord
		},
		only: `^input/(secret|token|dpt)`,
	}.test)
}

func TestIOErrorsOfAWorker(t *testing.T) {
	testutil.Extended(t)
	t.Setenv("TMPDIR", testutil.MemoryDir())
	ioSweep{template: ioTemplate(t), run: func(t *testing.T, in *injector) *process {
		_, p := runBoth(t, &injector{root: in.root}, "", in, "")
		return p
	}}.test(t)
}

// runBoth runs one step of ioJob with TLS, until the coordinator and its worker have exited.
func runBoth(t *testing.T, coordIn *injector, coordFlags string, workerIn *injector, workerFlags string) (
	coord, worker *process,
) {
	coord = coordIn.start(t, "dpt-coord", strings.Fields(ioJob+" --steps 1 "+coordFlags)...)
	addr := listenAddr(coord, coordIn)
	if addr == "" {
		coord.wait()
		return coord, nil
	}

	workerFlags += " --threads 1 --cache cache --coord " + addr
	worker = workerIn.start(t, "dpt-worker", strings.Fields(workerFlags)...)
	first, second := worker, coord
	select {
	case <-workerIn.done:
	case <-coordIn.done:
		first, second = coord, worker
	}
	if first.wait() != 0 {
		_ = second.Process.Kill() // It may have exited.
	}
	second.wait()
	return coord, worker
}

func TestFileSystemWithoutLocksGetsARemedy(t *testing.T) {
	t.Parallel()
	root := ioTemplate(t)
	for range 2 { // The first attempt leaves an empty log behind.
		in := &injector{root: root, target: operation{call: "flock", path: "run/state/raft.db"}, err: syscall.ENOSYS}
		p := coordinate(t, in, "--steps 1")
		assert.Equal(t, 3, p.ProcessState.ExitCode())
		assert.Contains(t, p.stderr.String(), "--state-dir")
	}
}

// ioTemplate returns a directory with the inputs of ioJob.
func ioTemplate(t *testing.T) string {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(filepath.Join(dir, "model"), os.DirFS(tinyModel)))
	require.NoError(t, os.Mkdir(filepath.Join(dir, "data"), 0o755))
	testutil.WriteFile(t, filepath.Join(dir, "data", "train.csv"), []byte("text,title\na,b\nc,d\n"))
	testutil.WriteFile(t, filepath.Join(dir, "data", "val.csv"), []byte("text,title\ne,f\n"))
	return dir
}

// coordinate runs ioJob until the coordinator exits. Its worker runs in this process.
func coordinate(t *testing.T, in *injector, flags string) *process {
	p := in.start(t, "dpt-coord", strings.Fields(ioJob+" --insecure "+flags)...)
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	if addr := listenAddr(p, in); addr != "" {
		cfg := worker.Config{
			Coordinators: []string{addr}, Listener: testutil.Listen(t), Model: tinyModel,
			Options: model.Options{Threads: 1},
		}
		running.Go(func() { _ = worker.Run(ctx, cfg) })
	}
	p.wait()
	return p
}

var listening = regexp.MustCompile(`listening for workers" address=(\S+) `)

// listenAddr returns a coordinator's address, or "" if it exits without one.
func listenAddr(p *process, in *injector) string {
	for {
		if m := listening.FindStringSubmatch(p.stderr.String()); m != nil {
			return m[1]
		}
		select {
		case <-in.done:
			return ""
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func (p *process) mustSucceed() {
	p.t.Helper()
	require.Zero(p.t, p.ProcessState.ExitCode(), p.stderr.String())
}

// copy returns an injector for a new copy of the template.
func (s ioSweep) copy(t *testing.T) *injector {
	in := &injector{root: t.TempDir()}
	require.NoError(t, os.CopyFS(in.root, os.DirFS(s.template)))
	return in
}

// resultOf identifies the outputs of the finished job in root.
func resultOf(t *testing.T, root string) string {
	out := filepath.Join(root, "run")
	o, err := outputs.ReadOutcome(out)
	require.NoError(t, err)
	require.True(t, o.Finished)
	files, err := filepath.Glob(filepath.Join(out, "adapter", "[^.]*"))
	require.NoError(t, err)
	_, err = adapter.Read(filepath.Join(out, adapter.FileName))
	require.NoError(t, err)

	return fmt.Sprintf("state %s, adapter of step %d, %d files, %d steps, %d evaluations", o.StateDigest,
		o.AdapterStep, len(files), countLines(filepath.Join(out, "metrics.jsonl")), len(o.Evaluations))
}

var misleading = regexp.MustCompile(`(?i)corrupt|missing|no such|not exist|found no|has no|delete`)

func (s ioSweep) test(t *testing.T) {
	undisturbed := s.copy(t)
	s.run(t, undisturbed).mustSucceed()
	<-undisturbed.done
	want := resultOf(t, undisturbed.root)
	points := slices.DeleteFunc(undisturbed.seen, func(op operation) bool {
		return op.repeat >= *ioRepeats || !regexp.MustCompile(s.only).MatchString(op.path)
	})

	var recovered sync.Map // The keys are the results of injector.changes.
	var reached, tolerated atomic.Int64
	t.Cleanup(func() {
		t.Logf("%d operations, %d injected failures, %d of them tolerated",
			len(points), reached.Load(), tolerated.Load())
		assert.Greater(t, reached.Load(), int64(len(points)), "most operations occur in every run")
	})

	for _, op := range points {
		for name, persistent := range map[string]bool{"once": false, "onward": true} {
			t.Run(strings.ReplaceAll(op.String(), "/", ":")+" "+name, func(t *testing.T) {
				t.Parallel()
				in := s.copy(t)
				in.target = op
				in.err = syscall.ENOTCONN // A FUSE mount has been disconnected.
				in.persistent = persistent
				p := s.run(t, in)
				<-in.done
				if in.fired {
					reached.Add(1)
				}

				if code := p.ProcessState.ExitCode(); code != 0 {
					lines := strings.Split(strings.TrimSpace(p.stderr.String()), "\n")
					message := lines[len(lines)-1]
					assert.Contains(t, []int{1, 4}, code, message)
					assert.Contains(t, message, in.err.Error())
					assert.NotRegexp(t, misleading, message)

					if _, repeated := recovered.LoadOrStore(in.changes(), true); repeated {
						return // Another case has left the same files behind.
					}
					s.run(t, &injector{root: in.root}).mustSucceed()
				} else if in.fired {
					tolerated.Add(1)
				}
				assert.Equal(t, want, resultOf(t, in.root))
			})
		}
	}
}

package commands_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/cmd/internal/commands"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/testutil"
)

// TestLifecycle applies random sequences of a user's actions to tiny runs. No byte of the user's may
// be lost, a refused command and the other runs must not change, and a completed run must have the
// digest and the request of an undisturbed one. For a long search, pass
// -rapid.checks=500 -rapid.seed=0.
func TestLifecycle(t *testing.T) {
	defaults := map[string]string{
		"rapid.checks": "2", "rapid.steps": "8", "rapid.seed": "1", "rapid.nofailfile": "true",
	}
	flag.Visit(func(f *flag.Flag) { delete(defaults, f.Name) })
	for name, value := range defaults {
		require.NoError(t, flag.Set(name, value))
	}

	t.Chdir(t.TempDir())
	writePairs(t, ".")

	rapid.Check(t, func(rt *rapid.T) {
		testutil.Watchdog(t)
		require.NoError(rt, os.RemoveAll("runs"))
		p := &project{outer: t}
		p.Train(rt)

		// The default sequences are too short to draw every action, and each of these has found a bug.
		for _, action := range []func(*rapid.T){p.Mistype, p.LoseState, p.ExtendCopy, p.Diverge} {
			p.Check(rt)
			action(rt)
		}
		rt.Repeat(rapid.StateMachineActions(p))
		for _, r := range p.runs {
			if !r.finished {
				p.complete(rt, r)
			}
		}
		p.Check(rt)
	})
}

// history determines a run's result.
type history struct {
	method  string   // method is a key of lifecycleMethods, or empty if init supplies it.
	init    *history // init is that of the run that --init named, at that time.
	extends *history // extends is the history before the latest extension.
	steps   int
	// stateDir is the value of --state-dir below the run's directory, or empty for the default.
	stateDir string
}

var lifecycleMethods = map[string]string{
	"dpt":    "--prompt-layers input --prompt-length 3 --bottleneck 2",
	"layers": "--prompt-layers all --prompt-length 2 --bottleneck 1",
	"lora":   "--method lora --lora-r 1 --target-modules k",
}

func (h *history) String() string {
	if h == nil {
		return ""
	}
	return fmt.Sprintf("%s%d%s(%v,%v)", h.method, h.steps, h.stateDir, h.init, h.extends)
}

// baseCommand returns the part of trainCommand that selects the data, the method and the length.
func (h *history) baseCommand(dir string) string {
	return fmt.Sprintf("train --model embedded --task pairs --data . --batch-size 1 --max-target-length 2 --threads 1 "+
		"--steps %d --out %s %s", h.steps, dir, lifecycleMethods[h.method])
}

// trainCommand returns the command that starts the history's job in dir.
func (h *history) trainCommand(dir, init string) string {
	command := h.baseCommand(dir) + " --metric-for-best loss --eval-every 2"
	if h.init != nil {
		command += " --init " + init
	}
	if h.stateDir != "" {
		command += " --state-dir " + filepath.Join(dir, h.stateDir)
	}
	return command
}

// undisturbed returns the directory of a run with this history that nothing else has touched.
func (h *history) undisturbed(t *rapid.T) string {
	if h == nil {
		return ""
	}
	dir := filepath.Join("undisturbed", fmt.Sprintf("%x", sha256.Sum256([]byte(h.String()))))
	if _, err := os.Stat(dir); err == nil {
		return dir
	}

	if h.extends == nil {
		mustDo(t, h.trainCommand(dir, h.init.undisturbed(t)))
	} else {
		require.NoError(t, os.CopyFS(dir, os.DirFS(h.extends.undisturbed(t))))
		mustDo(t, fmt.Sprintf("resume %s --steps %d", dir, h.steps))
	}
	return dir
}

// userRun is what the user expects of a run's directory.
type userRun struct {
	dir      string
	history  *history
	initFlag string // initFlag is the value of --init, which may no longer exist.
	consent  string // consent is --overwrite or --resume if the latest command needed it.
	finished bool
	corrupt  bool     // corrupt is set while the adapter has an edit.
	edits    []string // edits holds the texts that the user has added to any file.
	backup   *userRun

	files map[string]string // files is the directory's content, or nil if an action may have changed it.
}

// project is the state machine. Its exported methods are the actions.
type project struct {
	outer *testing.T
	runs  []*userRun
	names int
}

func (p *project) newName() string {
	p.names++
	return fmt.Sprintf("runs/%03d", p.names)
}

// choose returns a run that the action must not change.
func (p *project) choose(t *rapid.T) *userRun {
	return p.runs[rapid.IntRange(0, len(p.runs)-1).Draw(t, "run")]
}

// chooseFinished completes a run if it is not ready for use.
func (p *project) chooseFinished(t *rapid.T) *userRun {
	r := p.choose(t)
	if !r.finished || r.corrupt {
		p.complete(t, r)
		p.Check(t)
	}
	return r
}

// interruptingLog cancels a command once its log has the given number of lines.
type interruptingLog struct {
	testutil.Output
	lines  int
	cancel func()
}

func (l *interruptingLog) Write(text []byte) (int, error) {
	n, err := l.Output.Write(text)
	if l.lines > 0 && strings.Count(l.String(), "\n") >= l.lines {
		l.cancel()
	}
	return n, err
}

// do runs a command, and interrupts it after some lines of its log, unless that is 0.
func do(t *rapid.T, command string, lines int) (code int, log string) {
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	output := &interruptingLog{lines: lines, cancel: func() { cancel(&cli.Interrupted{Signal: os.Interrupt}) }}
	code = cli.Run(ctx, commands.New(), strings.Fields(command), cli.IO{Out: io.Discard, Err: output})
	t.Logf("dpt %s: exit code %d", command, code)
	return code, output.String()
}

func mustDo(t *rapid.T, command string) {
	code, log := do(t, command, 0)
	require.Zero(t, code, log)
}

// command returns one of the commands that complete the run.
func (r *userRun) command(t *rapid.T) string {
	if r.history.extends != nil && rapid.Bool().Draw(t, "dpt resume") {
		return fmt.Sprintf("resume %s --steps %d", r.dir, r.history.steps)
	}
	return r.history.trainCommand(r.dir, r.initFlag) + " " + r.consent
}

// start runs a new command, and may interrupt it.
func (p *project) start(t *rapid.T, r *userRun) {
	if !rapid.Bool().Draw(t, "interrupt") {
		p.complete(t, r)
		return
	}
	code, log := do(t, r.command(t), rapid.IntRange(1, 10).Draw(t, "lines"))
	require.Contains(t, []int{cli.ExitDone, cli.ExitFailed}, code, log)
	require.NoError(t, os.MkdirAll(r.dir, 0o777))
	r.finished = false
	r.files = nil
}

func (p *project) complete(t *rapid.T, r *userRun) {
	mustDo(t, r.command(t))
	p.checkCompleted(t, r)
}

func (p *project) checkCompleted(t *rapid.T, r *userRun) {
	r.consent = ""
	r.finished = true
	r.corrupt = false
	r.files = nil

	undisturbed := r.history.undisturbed(t)
	want, err := run.Open(undisturbed)
	require.NoError(t, err)
	got, err := run.Open(r.dir)
	require.NoError(t, err)
	require.True(t, got.Finished)
	require.Equal(t, want.StateDigest, got.StateDigest)
	require.Equal(t, want.ExtendedFrom, got.ExtendedFrom)

	// The undisturbed run has read its initial adapter from another directory.
	want.Settings.Init = got.Settings.Init
	want.Settings.InitialAdapter = got.Settings.InitialAdapter
	require.Equal(t, want.Settings, got.Settings)

	wantAdapter := testutil.ReadFile(p.outer, undisturbed, "adapter.safetensors")
	require.True(t, bytes.Equal(wantAdapter, testutil.ReadFile(p.outer, r.dir, "adapter.safetensors")))
}

func newHistory(t *rapid.T) *history {
	methods := slices.Sorted(maps.Keys(lifecycleMethods))
	return &history{method: rapid.SampledFrom(methods).Draw(t, "method"), steps: 3}
}

func (p *project) Train(t *rapid.T) {
	r := &userRun{dir: p.newName(), history: newHistory(t)}
	r.history.stateDir = rapid.SampledFrom([]string{"raft", ""}).Draw(t, "state directory")
	p.runs = append(p.runs, r)
	p.start(t, r)
}

func (p *project) Repeat(t *rapid.T) { p.complete(t, p.choose(t)) }

func (p *project) Extend(t *rapid.T) {
	r := p.chooseFinished(t)
	r.history = r.history.extended()
	r.consent = "--resume"
	p.start(t, r)
}

func (h *history) extended() *history {
	return &history{method: h.method, init: h.init, extends: h, steps: h.steps + 2, stateDir: h.stateDir}
}

// ExtendCopy continues a copy with dpt resume, which knows only what the original has recorded.
func (p *project) ExtendCopy(t *rapid.T) {
	copied := p.copyOf(t, p.chooseFinished(t))
	copied.history = copied.history.extended()
	p.runs = append(p.runs, copied)
	mustDo(t, fmt.Sprintf("resume %s --steps %d", copied.dir, copied.history.steps))
	p.checkCompleted(t, copied)
}

func (p *project) Overwrite(t *rapid.T) {
	r := p.choose(t)
	stateDir := r.history.stateDir
	r.history = newHistory(t)
	r.history.stateDir = stateDir
	r.consent = "--overwrite"
	p.start(t, r)
}

// Branch starts a run from another one, or from its exported adapter.
func (p *project) Branch(t *rapid.T) {
	source := p.chooseFinished(t)
	r := &userRun{dir: p.newName(), history: &history{init: source.history, steps: 2}, initFlag: source.dir}
	if rapid.Bool().Draw(t, "export") {
		r.initFlag = source.dir + "/shared"
		mustDo(t, "export "+source.dir+" --force --out "+r.initFlag)
		source.files = nil
	}
	p.runs = append(p.runs, r)
	p.complete(t, r)
}

// Mistype changes a setting without --overwrite.
func (p *project) Mistype(t *rapid.T) {
	r := p.chooseFinished(t)
	code, log := do(t, r.history.trainCommand(r.dir, r.initFlag)+" --seed 99", 0)
	require.Equal(t, cli.ExitPermanent, code, log)
	p.Check(t)
}

// LoseState repeats a run's command while its state is missing, and then restores that.
func (p *project) LoseState(t *rapid.T) {
	r := p.chooseFinished(t)
	state := filepath.Join(r.dir, cmp.Or(r.history.stateDir, "state"))
	saved := p.newName()
	require.NoError(t, os.Rename(state, saved))
	r.files = readTree(p.outer, r.dir)

	code, log := do(t, r.history.trainCommand(r.dir, r.initFlag), 0)
	require.Equal(t, cli.ExitPermanent, code, log)
	p.Check(t)

	require.NoError(t, os.CopyFS(state, os.DirFS(saved)))
	p.complete(t, r)
}

// Diverge starts a run whose parameters overflow, in its last step or before it.
func (p *project) Diverge(t *rapid.T) {
	dir := p.newName()
	h := &history{method: "dpt", steps: rapid.IntRange(1, 2).Draw(t, "steps")}
	code, log := do(t, h.baseCommand(dir)+" --eval-every -1 --warmup 0 --lr 1e30", 0)
	require.Equal(t, cli.ExitPermanent, code, log)

	f, err := run.Open(dir)
	require.NoError(t, err)
	require.Equal(t, "failed", f.Status)
}

// Edit adds a line to an output, or to a file of the user's own.
func (p *project) Edit(t *rapid.T) {
	r := p.choose(t)
	name := rapid.SampledFrom([]string{
		"adapter/README.md", "shared/README.md", "adapter.safetensors", "metrics.jsonl", "eval.jsonl", "job.json",
	}).Draw(t, "file")
	if _, exists := r.files[name]; !exists {
		name = "notes.txt"
	}

	edit := "note on " + p.newName()
	text := r.files[name] + edit + "\n"
	if name == "job.json" {
		text = fmt.Sprintf(`{%q: 1, %s`, edit, r.files[name][1:])
	}
	cmdtest.WriteFile(p.outer, r.dir, name, text)
	r.edits = append(slices.Clip(r.edits), edit)
	r.corrupt = r.corrupt || name == "adapter.safetensors"
	r.files = nil
}

func (p *project) copyOf(t *rapid.T, r *userRun) *userRun {
	copied := *r
	copied.dir = p.newName()
	require.NoError(t, os.CopyFS(copied.dir, os.DirFS(r.dir)))
	return &copied
}

func (p *project) Copy(t *rapid.T) {
	copied := p.copyOf(t, p.choose(t))
	copied.files = nil
	p.runs = append(p.runs, copied)
}

func (p *project) Move(t *rapid.T) {
	r := p.choose(t)
	to := p.newName()
	require.NoError(t, os.Rename(r.dir, to))
	r.dir = to
}

// Restore backs a run up, or else copies its backup over it. If dpt refuses that, the user follows
// its advice and restores to an empty directory.
func (p *project) Restore(t *rapid.T) {
	r := p.choose(t)
	backup := r.backup
	if backup == nil {
		if r.finished {
			r.backup = p.copyOf(t, r)
		}
		return
	}

	dir := r.dir
	*r = *backup
	r.dir = dir
	for name, content := range readTree(p.outer, backup.dir) {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o777))
		cmdtest.WriteFile(p.outer, dir, name, content)
	}
	r.files = readTree(p.outer, dir)

	code, log := do(t, r.command(t), 0)
	if code == cli.ExitDone {
		p.checkCompleted(t, r)
		return
	}
	require.Contains(t, log, "restore the backup to an empty directory")
	p.Check(t)
	require.NoError(t, os.RemoveAll(dir))
	require.NoError(t, os.CopyFS(dir, os.DirFS(backup.dir)))
	p.complete(t, r)
}

// Check runs after every action.
func (p *project) Check(t *rapid.T) {
	for _, r := range p.runs {
		files := readTree(p.outer, r.dir)
		if r.files != nil {
			require.Equal(t, slices.Sorted(maps.Keys(r.files)), slices.Sorted(maps.Keys(files)), r.dir)
		}
		for name, before := range r.files {
			require.Truef(t, files[name] == before, "%s/%s has changed", r.dir, name)
		}
		r.files = files

		everything := strings.Join(slices.Collect(maps.Values(files)), "")
		for _, edit := range r.edits {
			require.Truef(t, strings.Contains(everything, edit), "%s has lost the %s", r.dir, edit)
		}
	}
}

package commands_test

import (
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/cmd/internal/commands"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/modeltest"
)

// A local run is extended from another working directory, without repeating its flags.
func TestResumeRunDirectory(t *testing.T) {
	testutil.Watchdog(t)
	dir := t.TempDir()
	t.Chdir(dir)
	writePairs(t, dir)

	execute := func(want int, command string) string {
		t.Helper()
		var log testutil.Output
		std := cli.IO{Out: io.Discard, Err: &log}
		code := cli.Run(t.Context(), commands.New(), strings.Fields(command), std)
		require.Equalf(t, want, code, "%s:\n%s", command, log.String())

		return log.String()
	}

	execute(cli.ExitDone, "train --model embedded --task pairs --data . --out run --state-dir log "+
		"--steps 1 --batch-size 1 --prompt-length 2 --max-target-length 2 --eval-every 1")
	require.NoError(t, os.CopyFS("other", os.DirFS("run")))
	for _, command := range []string{"status", "logs", "wait"} {
		execute(cli.ExitDone, command+" run")
		assert.Contains(t, execute(cli.ExitUsage, command+" runs/mistyped"), "runs/mistyped: does not exist")
		assert.Contains(t, execute(cli.ExitUsage, command+" run other"), "pass one at a time")
	}

	t.Chdir("run")
	execute(cli.ExitPermanent, "resume .") // It has finished.
	execute(cli.ExitPermanent, "resume ./missing")
	log := execute(cli.ExitDone, "resume --steps 2 --threads 3 .")
	f, err := run.Open(".")
	require.NoError(t, err)
	assert.Truef(t, f.Finished, "got %+v", f)
	assert.Equal(t, int64(2), f.Step)
	assert.Equal(t, "3", f.Flags["threads"])
	assert.Contains(t, log, "resuming job", "got the log")
	assert.NotRegexp(t, `evaluation"? +step=1`, log, "got the log")

	execute(cli.ExitDone, "resume --steps 2 .") // A retry loop repeats the command.
	execute(cli.ExitPermanent, "resume --steps 1 .")
}

func TestRunSurvivesARefusedExtension(t *testing.T) {
	out := t.TempDir()
	train := slices.Concat([]string{"dpt", "train"}, tinyJob(t), strings.Fields("--steps 1 --prompt-layers all"))
	first := t.TempDir()
	mustFinish(t, train, []string{"--out", first})
	initial := filepath.Join(first, "adapter.safetensors")
	mustFinish(t, train, []string{"--init", initial, "--out", out})
	testutil.RemoveFile(t, initial)

	plantFile(t, out, "adapter/adapter_config.json") // Per-layer prompts have no such file.
	require.Equal(t, cli.ExitPermanent, startProgram(t, []string{"dpt", "resume", out, "--steps", "2"}).wait())
	assert.Contains(t, cmdtest.MustRun(t, nil, "status", "--json", out), `"status":"finished"`)

	testutil.RemoveFile(t, filepath.Join(out, "adapter/adapter_config.json"))
	mustFinish(t, []string{"dpt", "resume", out, "--steps", "3"})
	assert.Contains(t, cmdtest.MustRun(t, nil, "status", "--json", out), `"step":3`)
}

func TestRunningJobKeepsEditsAndFollowsEvaluations(t *testing.T) {
	testutil.Watchdog(t)
	out := t.TempDir()
	flags := strings.Fields("--steps 100000 --eval-every 1 --lr 1e-20")
	p := startProgram(t, []string{"dpt", "train", "--out", out}, tinyJob(t), flags)
	evaluations := func() int {
		state, _ := os.ReadFile(filepath.Join(out, "trainer_state.json"))
		return strings.Count(string(state), "eval_loss")
	}
	var seen int
	testutil.Eventually(t, "evaluations after the best one", func() bool {
		seen = evaluations()
		return seen > 5
	})

	// The best adapter is written after the evaluations that chose it, and before any later ones.
	testutil.Eventually(t, "the best adapter", func() bool { return evaluations() > seen })
	plantFile(t, out, "adapter/README.md")
	p.stop() // It writes the adapter again, with the model's probe.
	assert.Contains(t, p.log.String(), "README.md.edited")
	assert.Equal(t, usersText, string(testutil.ReadFile(t, out, "adapter/README.md.edited")))

	require.NoError(t, os.Remove(filepath.Join(out, "adapter/README.md.edited")))
	plantFile(t, out, "adapter/README.md")
	p = startProgram(t, []string{"dpt", "resume", out})
	testutil.Eventually(t, "the warning", func() bool { return strings.Contains(p.log.String(), "README.md.edited") })
	p.stop()
	assert.Equal(t, usersText, string(testutil.ReadFile(t, out, "adapter/README.md.edited")))
}

func TestMovedModelHasARemedy(t *testing.T) {
	model := modeltest.Dir(t)
	run := t.TempDir()
	mustFinish(t, []string{"dpt", "train", "--steps", "1", "--out", run}, tinyJob(t), []string{"--model", model})
	require.NoError(t, os.RemoveAll(model))

	_, _, log := cmdtest.RunExact(t, nil, "predict", run, "a")
	assert.Contains(t, log, "pass its new path as --model")
	_, _, log = cmdtest.RunExact(t, nil, "resume", run, "--steps", "2")
	assert.Contains(t, log, "repeat the dpt train command")
}

func TestWorkerReportsAMissingModelBeforeAnyJob(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "model")
	worker := startProgram(t, []string{"dpt-worker", "--coord", testutil.FreeAddr(t), "--insecure", "--model", missing})
	worker.await(t, "the warning", func() bool {
		return strings.Contains(worker.log.String(), "--model cannot be read")
	})
}

func TestCopyNeedsItsOwnState(t *testing.T) {
	testutil.Watchdog(t)
	t.Chdir(t.TempDir())
	cmdtest.WriteFile(t, ".", "train.jsonl", `{"source":"a","target":"b"}`)
	run := func(want int, command string) string {
		t.Helper()
		var log testutil.Output
		code := cli.Run(t.Context(), commands.New(), strings.Fields(command), cli.IO{Out: io.Discard, Err: &log})
		require.Equalf(t, want, code, "%s:\n%s", command, log.String())
		return log.String()
	}

	run(cli.ExitDone, "train --model embedded --task pairs --data . --out original --state-dir outside "+
		"--steps 1 --batch-size 1 --prompt-length 2 --max-target-length 2")
	require.NoError(t, os.CopyFS("copy", os.DirFS("original")))
	before := readTree(t, "outside")
	assert.Contains(t, run(cli.ExitPermanent, "resume copy --steps 3"), "it is a copy of the run in")

	require.NoError(t, os.CopyFS("copy/state", os.DirFS("outside")))
	run(cli.ExitDone, "resume copy --steps 3")
	assert.True(t, maps.Equal(before, readTree(t, "outside")), "the original's state has changed")

	require.NoError(t, os.Rename("original", "moved"))
	run(cli.ExitDone, "resume moved --steps 2")
}

package commands_test

import (
	"archive/zip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/cmd/internal/commands"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/tiny"
	"github.com/dptune/dpt/worker/launch"
)

// inEachRelease runs a test in a copy of each project that testdata/archive_release.sh has written.
func inEachRelease(t *testing.T, test func(t *testing.T)) {
	archives, err := filepath.Glob("testdata/release-*.zip")
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(archives), 6, "no archive may be deleted")
	for _, archive := range archives {
		t.Run(strings.TrimSuffix(filepath.Base(archive), ".zip"), func(t *testing.T) {
			enterArchive(t, archive)
			test(t)
		})
	}
}

// enterArchive changes to a copy of an archive's files, beside the embedded model.
func enterArchive(t *testing.T, path string) {
	archive, err := zip.OpenReader(path)
	require.NoError(t, err)
	defer archive.Close()

	t.Chdir(t.TempDir())
	require.NoError(t, os.CopyFS(".", archive))
	require.NoError(t, os.CopyFS("model", tiny.FS()))
}

// relocate makes the run in dir record the current directory as its project. It also replaces the given
// pairs of old and new texts.
func relocate(t *testing.T, dir string, oldNew ...string) {
	project, err := os.Getwd()
	require.NoError(t, err)
	replacer := strings.NewReplacer(append(oldNew, "/tmp/dpt-project", project)...)
	path := filepath.Join(dir, "job.json")
	testutil.WriteFile(t, path, []byte(replacer.Replace(string(testutil.ReadFile(t, path)))))
}

// recordedCommand returns the arguments with which a release started a job.
func recordedCommand(t *testing.T, job string, more ...string) []string {
	return slices.Concat(strings.Fields(string(testutil.ReadFile(t, job+".flags"))), more)
}

// repeatTrain returns the command that has written the run in dir, with more arguments.
func repeatTrain(t *testing.T, dir string, more ...string) []string {
	return slices.Concat([]string{"train"}, recordedCommand(t, dir, "--out", dir), more)
}

func readRun(t *testing.T, dir string) *run.Run {
	t.Helper()
	stored, err := run.Open(dir)
	require.NoError(t, err)
	require.NotNil(t, stored, dir)
	return stored
}

// assertUndisturbed checks that the run in dir has ended as its own release ended the run in reference.
func assertUndisturbed(t *testing.T, dir, reference string) {
	t.Helper()
	want := readRun(t, filepath.Join("undisturbed", reference))
	got := readRun(t, dir)
	assert.Equal(t, want.StateDigest, got.StateDigest, dir)
	assert.Equal(t, want.Spec.EvalDigest, got.Spec.EvalDigest, dir)
	assert.Equal(t, want.Spec.EvalEvery, got.Spec.EvalEvery, dir)
	assert.Equal(t, want.AdapterStep, got.AdapterStep, dir)
}

func TestUpgradeKeepsAnInterruptedRunDespiteOverwrite(t *testing.T) {
	inEachRelease(t, func(t *testing.T) {
		id := readRun(t, "train").JobID
		cmdtest.MustRun(t, nil, repeatTrain(t, "train", "--overwrite")...)
		assertUndisturbed(t, "train", "train")
		assert.Equal(t, id, readRun(t, "train").JobID, "the run has started over")
		assert.Equal(t, "8\n", string(testutil.ReadFile(t, "train/state/format")))

		// This version has now rewritten job.json, which must still have the recorded settings.
		assert.Contains(t, cmdtest.MustRun(t, nil, repeatTrain(t, "train")...), "had already finished")
	})
}

func TestUpgradeResumesAnInterruptedRun(t *testing.T) {
	testutil.Extended(t)
	inEachRelease(t, func(t *testing.T) {
		relocate(t, "train")
		cmdtest.MustRun(t, nil, "resume", "train")
		assertUndisturbed(t, "train", "train")
		assert.Contains(t, cmdtest.MustRun(t, nil, repeatTrain(t, "train")...), "had already finished")
	})
}

func TestUpgradeKeepsARunWhoseFilesHaveMoved(t *testing.T) {
	testutil.Extended(t)
	inEachRelease(t, func(t *testing.T) {
		id := readRun(t, "train").JobID
		require.NoError(t, os.Mkdir("scratch", 0o777))
		for _, name := range []string{"model", "train.csv", "val.csv"} {
			require.NoError(t, os.Rename(name, filepath.Join("scratch", name)))
		}

		moved := strings.Fields("--overwrite --model scratch/model --data scratch/train.csv --val-data scratch/val.csv")
		cmdtest.MustRun(t, nil, repeatTrain(t, "train", moved...)...)
		assertUndisturbed(t, "train", "train")
		assert.Equal(t, id, readRun(t, "train").JobID, "the run has started over")
	})
}

// finishedRuns lists the finished runs of an archive. The last one has started from the one before it.
var finishedRuns = []string{"classes", "matched", "task", "scores", "continued"}

func TestUpgradeExtendsFinishedRuns(t *testing.T) {
	inEachRelease(t, func(t *testing.T) {
		for _, name := range finishedRuns {
			dir := filepath.Join("finished", name)
			relocate(t, dir)
			cmdtest.MustRun(t, nil, "resume", dir, "--steps", "4")
			assertUndisturbed(t, dir, dir)
		}
	})
}

func TestUpgradeRepeatsAndExtendsTheCommandsOfFinishedRuns(t *testing.T) {
	testutil.Extended(t)
	inEachRelease(t, func(t *testing.T) {
		for _, name := range finishedRuns {
			dir := filepath.Join("finished", name)
			relocate(t, dir)
			_, _, errs := cmdtest.RunExact(t, nil, repeatTrain(t, dir, "--steps", "4")...)
			assert.Contains(t, errs, "pass --resume to change the length", name)

			assert.Contains(t, cmdtest.MustRun(t, nil, repeatTrain(t, dir)...), "had already finished", name)
			cmdtest.MustRun(t, nil, repeatTrain(t, dir, "--steps", "4", "--resume")...)
			assertUndisturbed(t, dir, dir)
		}
	})
}

func TestUpgradeOpensResults(t *testing.T) {
	inEachRelease(t, func(t *testing.T) {
		for _, adapter := range []string{"train", "train/adapter", "finished/matched"} {
			cmdtest.MustRun(t, nil, "predict", adapter, "1 + 1", "--model", "model")
		}
		cmdtest.MustRun(t, nil, "predict", "lora.safetensors", "--premise", "a", "--hypothesis", "b",
			"--model", "model")
		assert.Contains(t, cmdtest.MustRun(t, nil, "status", "train"), "stopped")

		relocate(t, "finished/classes")
		evaluations, err := outputs.ReadEvaluations("finished/classes")
		require.NoError(t, err)
		want := evaluations[len(evaluations)-1]
		code, out, errs := cmdtest.RunExact(t, nil, "eval", "finished/classes", "--model", "model")
		require.Zero(t, code, errs)
		var scored struct{ Examples int64 }
		require.NoError(t, json.Unmarshal([]byte(out), &scored))
		assert.Equal(t, want.Examples, scored.Examples)
		assert.NotContains(t, errs, "not the examples that the run evaluated")
	})
}

// filesOf returns the contents of the files below dir.
func filesOf(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			files[path] = string(testutil.ReadFile(t, path))
		}
		return err
	}))
	return files
}

// An upgrade cannot tell changed rows from rows that it reads differently, so it keeps the run.
func TestUpgradeRefusesOtherExamplesUntouched(t *testing.T) {
	inEachRelease(t, func(t *testing.T) {
		testutil.WriteFile(t, "train.csv", append(testutil.ReadFile(t, "train.csv"), "2 + 2,4\n"...))
		before := filesOf(t, "train")
		command := repeatTrain(t, "train", "--overwrite")
		coordinate := slices.Concat(command[1:], []string{"--local"})

		code, _, errs := cmdtest.RunExact(t, nil, command...)
		assert.Equal(t, cli.ExitPermanent, code)
		assert.Contains(t, errs, "train_digest is")
		assert.Contains(t, errs, "--init train")
		code = cli.Run(t.Context(), commands.Coordinator(), coordinate, cli.IO{Out: io.Discard, Err: io.Discard})
		assert.Equal(t, cli.ExitPermanent, code)
		assert.Equal(t, before, filesOf(t, "train"))

		cmdtest.MustRun(t, nil, "train", "--init", "train", "--model", "model", "--data", "train.csv",
			"--text-column", "text", "--target-column", "answer", "--steps", "1", "--eval-every", "-1", "--out", "next")
	})
}

func TestUpgradeGivesAnotherJobTheCurrentDefaults(t *testing.T) {
	testutil.Extended(t)
	enterArchive(t, "testdata/release-0.10.zip")
	command := repeatTrain(t, "train", "--seed", "1")
	_, _, errs := cmdtest.RunExact(t, nil, command...)
	assert.Contains(t, errs, "holds another job: prompt_layers is all")

	// A new job refuses the archive's validation rows, which are copies of its training rows.
	cmdtest.WriteFile(t, ".", "val.csv", "text,answer\nthe lamp is new,yes\nthe door is old,no\n")
	cmdtest.MustRun(t, nil, slices.Concat(command, []string{"--overwrite"})...)
	cmdtest.MustRun(t, nil, slices.Concat(command, []string{"--out", "new"})...)
	assert.Equal(t, readRun(t, "new").StateDigest, readRun(t, "train").StateDigest)
	assert.Equal(t, readRun(t, "new").Settings, readRun(t, "train").Settings)
}

func TestUpgradeResumesASweep(t *testing.T) {
	inEachRelease(t, func(t *testing.T) { resumeSweep(t, false) })
}

func TestUpgradeResumesASweepAfterOneOfItsRuns(t *testing.T) {
	testutil.Extended(t)
	inEachRelease(t, func(t *testing.T) { resumeSweep(t, true) })
}

func resumeSweep(t *testing.T, resumesRunFirst bool) {
	interrupted, err := filepath.Glob("sweep/runs/*-seed2")
	require.NoError(t, err)
	require.Len(t, interrupted, 1)
	id := readRun(t, interrupted[0]).JobID
	if resumesRunFirst {
		relocate(t, interrupted[0])
		cmdtest.MustRun(t, nil, "resume", interrupted[0])
	}

	for range 2 { // The second command finds the runs as this version has recorded them.
		cmdtest.MustRun(t, nil, slices.Concat([]string{"sweep", "--out", "sweep"}, recordedCommand(t, "sweep"))...)
		assert.Equal(t, id, readRun(t, interrupted[0]).JobID)
		assert.Equal(t, digestsBySeed(t, "undisturbed/sweep"), digestsBySeed(t, "sweep"))
	}
}

// digestsBySeed returns the state digests of a sweep's runs.
func digestsBySeed(t *testing.T, sweep string) map[uint64][]string {
	runs, err := fs.Glob(os.DirFS(sweep), "runs/*")
	require.NoError(t, err)
	digests := map[uint64][]string{}
	for _, name := range runs {
		run := readRun(t, filepath.Join(sweep, name))
		digests[run.Spec.Seed] = append(digests[run.Spec.Seed], run.StateDigest)
	}
	return digests
}

func TestUpgradeRepeatsTheCommandsOfReplicas(t *testing.T) {
	inEachRelease(t, func(t *testing.T) { resumeReplicas(t, true) })
}

func TestUpgradeResumesReplicas(t *testing.T) {
	testutil.Extended(t)
	inEachRelease(t, func(t *testing.T) { resumeReplicas(t, false) })
}

// The new disk must get the run's recorded settings, and not those of a new job.
func TestUpgradedReplicaLosesItsDisk(t *testing.T) {
	for _, release := range []string{"0.11", "0.12", "0.13"} {
		t.Run(release, func(t *testing.T) {
			if release != "0.11" { // Its defaults differ more, so it is the stricter case.
				testutil.Extended(t)
			}
			enterArchive(t, "testdata/release-"+release+".zip")
			require.NoError(t, os.RemoveAll("replicas/c"))
			resumeReplicas(t, true)
			assert.Equal(t, readRun(t, "replicas/a").Settings, readRun(t, "replicas/c").Settings)
		})
	}
}

func resumeReplicas(t *testing.T, repeats bool) {
	testutil.Watchdog(t)

	// The recorded ports may be in use.
	ids := []string{"a", "b", "c"}
	var peers, listens, newAddrs []string
	for i, id := range ids {
		raft := testutil.FreeAddr(t)
		peers = append(peers, id+"="+raft)
		listens = append(listens, testutil.FreeAddr(t))
		newAddrs = append(newAddrs, fmt.Sprint("127.0.0.1:", 7471+i), raft)
		newAddrs = append(newAddrs, fmt.Sprint("127.0.0.1:", 7474+i), listens[i])
	}

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var running sync.WaitGroup
	start := func(cmd *cli.Command, args ...string) {
		running.Go(func() {
			var log testutil.Output
			code := cli.Run(ctx, cmd, args, cli.IO{Out: io.Discard, Err: &log})
			if !assert.Zero(t, code, "%v: %s", args, &log) {
				stop() // The others would wait for it.
			}
		})
	}

	for i, id := range ids {
		out := filepath.Join("replicas", id)
		if repeats {
			start(commands.Coordinator(), recordedCommand(t, "replicas", "--insecure", "--id", id,
				"--out", out, "--listen", listens[i], "--peers", strings.Join(peers, ","))...)
		} else {
			relocate(t, out, newAddrs...)
			start(commands.New(), "resume", out)
		}
	}
	testutil.Eventually(t, "the last replica has the job", func() bool {
		_, err := os.Stat("replicas/c/job.json")
		return err == nil || ctx.Err() != nil
	})
	start(commands.Worker(), "--insecure", "--coord", strings.Join(listens, ","))
	running.Wait()

	for _, id := range ids {
		assertUndisturbed(t, filepath.Join("replicas", id), "replicas")
	}
}

func TestResumeARunOfTheGoAPI(t *testing.T) {
	testutil.Extended(t)
	dir := t.TempDir()
	cmdtest.WriteFile(t, dir, "train.csv", "text,label\ngood,yes\nbad,no\n")
	cmdtest.WriteFile(t, dir, "mine.toml", "name = 'mine'\nsource = '{text}'\nanswer = 'label'\n")
	request := resolver.Request{
		Model: tiny.Name, Task: filepath.Join(dir, "mine.toml"), PromptLength: 2, BatchSize: 2, Steps: 1,
	}
	resolved, err := resolver.Load(t.Context(), request, nil)
	require.NoError(t, err)

	cfg := coordinator.Config{Settings: resolved, Out: t.TempDir(), StateDir: t.TempDir()}
	_, err = launch.Run(t.Context(), launch.Config{Config: cfg})
	require.NoError(t, err)

	code, _, errs := cmdtest.RunExact(t, nil, "resume", cfg.Out, "--steps", "2")
	require.Zero(t, code, errs)
	resumed, err := run.Open(cfg.Out)
	require.NoError(t, err)
	assert.EqualValues(t, 2, resumed.Step)
}

// These adapters of the embedded model are from builds 0.5 and 0.7, which computed the given losses.
func TestUpgradeLoadsAnAdapterOfEachFormat(t *testing.T) {
	for file, want := range map[string]float64{
		"testdata/adapter-format1.safetensors": 10.82479551108554,
		"testdata/adapter-format2.safetensors": 10.015978685398295,
	} {
		code, out, errs := cmdtest.RunExact(t, nil, "eval", file)
		require.Zero(t, code, errs)
		var got struct{ Loss float64 }
		require.NoError(t, json.Unmarshal([]byte(out), &got))
		assert.InDelta(t, want, got.Loss, 1e-5, file)
	}
}

package rootcmd_test

import (
	"archive/zip"
	"context"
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
	"github.com/dptune/dpt/cmd/internal/commands/cmdtest"
	"github.com/dptune/dpt/cmd/internal/commands/rootcmd"
	"github.com/dptune/dpt/cmd/internal/commands/traincmd"
	"github.com/dptune/dpt/cmd/internal/commands/workercmd"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/tiny"
	"github.com/dptune/dpt/worker/launch"
)

// enterPreviousRelease changes to a copy of the project that testdata/make_previous_release.sh has
// written with the previous release.
func enterPreviousRelease(t *testing.T) {
	archive, err := zip.OpenReader("testdata/previous-release.zip")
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

// recordedCommand returns the arguments with which the previous release started a job.
func recordedCommand(t *testing.T, job string, more ...string) []string {
	return slices.Concat(strings.Fields(string(testutil.ReadFile(t, job+".flags"))), more)
}

func readRun(t *testing.T, dir string) *outputs.JobFile {
	t.Helper()
	run, err := outputs.ReadJobFile(dir)
	require.NoError(t, err)
	require.NotNil(t, run, dir)
	return run
}

// assertUndisturbed checks that the run in dir has ended as the previous release's run in reference did.
func assertUndisturbed(t *testing.T, dir, reference string) {
	t.Helper()
	want := readRun(t, filepath.Join("undisturbed", reference))
	got := readRun(t, dir)
	assert.Equal(t, want.StateDigest, got.StateDigest, dir)
	assert.Equal(t, want.Settings.EvalEvery, got.Settings.EvalEvery, dir)
	assert.Equal(t, want.Flags["lr"], got.Flags["lr"], dir)
}

func TestOverwriteKeepsARunOfThePreviousRelease(t *testing.T) {
	enterPreviousRelease(t)
	id := readRun(t, "train").JobID

	command := slices.Concat([]string{"train"}, recordedCommand(t, "train", "--out", "train", "--overwrite"))
	cmdtest.MustRun(t, nil, command...)
	assertUndisturbed(t, "train", "train")
	assert.Equal(t, id, readRun(t, "train").JobID, "the run has started over")
}

func TestOverwriteKeepsARunOfThePreviousReleaseWhoseFilesHaveMoved(t *testing.T) {
	testutil.Extended(t)
	enterPreviousRelease(t)
	id := readRun(t, "train").JobID
	require.NoError(t, os.Mkdir("scratch", 0o777))
	for _, name := range []string{"model", "train.csv", "val.csv"} {
		require.NoError(t, os.Rename(name, filepath.Join("scratch", name)))
	}

	moved := strings.Fields("--model scratch/model --data scratch/train.csv --val-data scratch/val.csv")
	command := recordedCommand(t, "train", "--out", "train", "--overwrite")
	cmdtest.MustRun(t, nil, slices.Concat([]string{"train"}, command, moved)...)
	assertUndisturbed(t, "train", "train")
	assert.Equal(t, id, readRun(t, "train").JobID, "the run has started over")
	assert.Equal(t, "scratch/model", readRun(t, "train").Flags["model"], "the next move would not be recognized")
}

func TestCommandExtendsARunOfThePreviousRelease(t *testing.T) {
	testutil.Extended(t)
	enterPreviousRelease(t)
	before := readRun(t, "train")
	command := slices.Concat([]string{"train"}, recordedCommand(t, "train", "--out", "train", "--steps", "42"))

	_, _, errs := cmdtest.RunExact(t, nil, command...)
	assert.Contains(t, errs, "pass --resume to change the length")

	cmdtest.MustRun(t, nil, append(command, "--resume")...)
	after := readRun(t, "train")
	assert.EqualValues(t, 42, after.Settings.Steps)
	assert.Equal(t, before.Settings.PromptLayers, after.Settings.PromptLayers)
}

func TestCommandOfThePreviousReleaseIsRepeated(t *testing.T) {
	testutil.Extended(t)
	enterPreviousRelease(t)

	command := slices.Concat([]string{"train"}, recordedCommand(t, "train", "--out", "train"))
	cmdtest.MustRun(t, nil, command...)
	assertUndisturbed(t, "train", "train")

	// This version has now rewritten job.json, which must still have the recorded settings.
	assert.Contains(t, cmdtest.MustRun(t, nil, command...), "had already finished")
}

func TestRunOfThePreviousReleaseResumes(t *testing.T) {
	testutil.Extended(t)
	enterPreviousRelease(t)
	relocate(t, "train")

	cmdtest.MustRun(t, nil, "resume", "train")
	assertUndisturbed(t, "train", "train")
}

func TestAdapterOfThePreviousReleaseLoads(t *testing.T) {
	enterPreviousRelease(t)
	for _, adapter := range []string{"train", "train/adapter"} {
		code, _, errs := cmdtest.RunExact(t, nil, "predict", adapter, "1 + 1", "--model", "model")
		assert.Zero(t, code, errs)
	}
}

func TestJobThatStartsOverHasTheCurrentDefaults(t *testing.T) {
	testutil.Extended(t)
	enterPreviousRelease(t)
	rows := append(testutil.ReadFile(t, "train.csv"), "2 + 2,4\n"...)
	testutil.WriteFile(t, "train.csv", rows)
	command := slices.Concat([]string{"train"}, recordedCommand(t, "train", "--out"))

	code, _, errs := cmdtest.RunExact(t, nil, slices.Concat(command, []string{"train"})...)
	assert.Equal(t, cli.ExitPermanent, code)
	assert.Contains(t, errs, "train_digest is")

	cmdtest.MustRun(t, nil, slices.Concat(command, []string{"train", "--overwrite"})...)
	cmdtest.MustRun(t, nil, slices.Concat(command, []string{"new"})...)
	assert.Equal(t, readRun(t, "new").StateDigest, readRun(t, "train").StateDigest)
	assert.Equal(t, readRun(t, "new").Settings, readRun(t, "train").Settings)
}

func TestSweepOfThePreviousReleaseResumes(t *testing.T) {
	testutil.Extended(t)
	for _, resumesFirst := range []bool{false, true} {
		t.Run(fmt.Sprint("dpt resume first=", resumesFirst), func(t *testing.T) {
			enterPreviousRelease(t)
			interrupted, err := filepath.Glob("sweep/runs/*-seed2")
			require.NoError(t, err)
			require.Len(t, interrupted, 1)
			id := readRun(t, interrupted[0]).JobID
			if resumesFirst {
				relocate(t, interrupted[0])
				cmdtest.MustRun(t, nil, "resume", interrupted[0])
			}

			cmdtest.MustRun(t, nil, slices.Concat([]string{"sweep", "--out", "sweep"}, recordedCommand(t, "sweep"))...)
			assert.Equal(t, id, readRun(t, interrupted[0]).JobID)
			assert.Equal(t, digestsBySeed(t, "undisturbed/sweep"), digestsBySeed(t, "sweep"))
		})
	}
}

// digestsBySeed returns the state digests of a sweep's runs.
func digestsBySeed(t *testing.T, sweep string) map[uint64][]string {
	runs, err := fs.Glob(os.DirFS(sweep), "runs/*")
	require.NoError(t, err)
	digests := map[uint64][]string{}
	for _, name := range runs {
		run := readRun(t, filepath.Join(sweep, name))
		digests[run.Settings.Seed] = append(digests[run.Settings.Seed], run.StateDigest)
	}
	return digests
}

func TestReplicasOfThePreviousReleaseResume(t *testing.T) {
	testutil.Extended(t)
	for _, repeats := range []bool{true, false} {
		t.Run(fmt.Sprint("repeats the command=", repeats), func(t *testing.T) {
			testutil.Watchdog(t)
			enterPreviousRelease(t)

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
					start(traincmd.Coordinator(), recordedCommand(t, "replicas", "--insecure", "--id", id,
						"--out", out, "--listen", listens[i], "--peers", strings.Join(peers, ","))...)
				} else {
					relocate(t, out, newAddrs...)
					start(rootcmd.New(), "resume", out)
				}
			}
			start(workercmd.New(), "--insecure", "--coord", strings.Join(listens, ","))
			running.Wait()

			for _, id := range ids {
				assertUndisturbed(t, filepath.Join("replicas", id), "replicas")
			}
		})
	}
}

func TestResumeARunOfTheGoAPI(t *testing.T) {
	testutil.Extended(t)
	dir := t.TempDir()
	cmdtest.WriteFile(t, dir, "train.csv", "text,label\ngood,yes\nbad,no\n")
	cmdtest.WriteFile(t, dir, "mine.toml", "name = 'mine'\nsource = '{text}'\nanswer = 'label'\n")
	request := resolver.Request{Task: filepath.Join(dir, "mine.toml"), PromptLength: 2, BatchSize: 2, Steps: 1}
	resolved, err := resolver.Load(t.Context(), request, nil)
	require.NoError(t, err)

	cfg := coordinator.Config{Settings: resolved, Out: t.TempDir(), StateDir: t.TempDir()}
	_, err = launch.Run(t.Context(), launch.Config{Config: cfg})
	require.NoError(t, err)

	code, _, errs := cmdtest.RunExact(t, nil, "resume", cfg.Out, "--steps", "2")
	require.Zero(t, code, errs)
	resumed, err := outputs.ReadJobFile(cfg.Out)
	require.NoError(t, err)
	assert.EqualValues(t, 2, resumed.Step)
}

func TestRefusalOfARunOfThePreviousReleaseNamesItsPromptLayers(t *testing.T) {
	testutil.Extended(t)
	enterPreviousRelease(t)

	command := slices.Concat([]string{"train"}, recordedCommand(t, "train", "--out", "train", "--seed", "1"))
	_, _, errs := cmdtest.RunExact(t, nil, command...)
	assert.Contains(t, errs, "holds another job: prompt_layers is all")
}

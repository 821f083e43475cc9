package rootcmd_test

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/commands/cmdtest"
	"github.com/dptune/dpt/cmd/internal/commands/rootcmd"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
)

// A local run is extended from another working directory, without repeating its flags.
func TestResumeRunDirectory(t *testing.T) {
	testutil.Watchdog(t)
	dir := t.TempDir()
	t.Chdir(dir)
	for _, name := range []string{"train.jsonl", "val.jsonl"} {
		cmdtest.WriteFile(t, dir, name, `{"source":"a","target":"b"}`)
	}

	run := func(want int, command string) string {
		t.Helper()
		var log testutil.Output
		std := cli.IO{Out: io.Discard, Err: &log}
		code := cli.Run(t.Context(), rootcmd.New(), strings.Fields(command), std)
		require.Equalf(t, want, code, "%s:\n%s", command, log.String())

		return log.String()
	}

	run(cli.ExitDone, "train --task pairs --data . --out run --state-dir log --steps 1 --batch-size 1 "+
		"--prompt-length 2 --max-target-length 2 --eval-every 1")
	require.NoError(t, os.CopyFS("other", os.DirFS("run")))
	for _, command := range []string{"status", "describe", "logs", "wait"} {
		run(cli.ExitDone, command+" run") // The directory's name is also a valid name of a job.
		assert.Contains(t, run(cli.ExitUsage, command+" runs/mistyped"), "runs/mistyped: does not exist")
		assert.Contains(t, run(cli.ExitUsage, command+" run other"), "pass one at a time")
	}

	t.Chdir("run")
	run(cli.ExitPermanent, "resume .") // It has finished.
	run(cli.ExitPermanent, "resume ./missing")
	log := run(cli.ExitDone, "resume --steps 2 --threads 3 .")
	f, err := outputs.ReadJobFile(".")
	require.NoError(t, err)
	assert.Truef(t, f.Finished, "got %+v", f)
	assert.Equal(t, int64(2), f.Step)
	assert.Equal(t, "3", f.Flags["threads"])
	assert.Contains(t, log, "resuming job", "got the log")
	assert.NotRegexp(t, `evaluation"? +step=1`, log, "got the log")

	run(cli.ExitDone, "resume --steps 2 .") // A retry loop repeats the command.
	run(cli.ExitPermanent, "resume --steps 1 .")
}

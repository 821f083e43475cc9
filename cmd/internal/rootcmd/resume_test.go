package rootcmd_test

import (
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/cmd/internal/rootcmd"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
)

// A local run is extended from another working directory, without repeating its flags.
func TestResumeRunDirectory(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	for _, name := range []string{"train.jsonl", "val.jsonl"} {
		cmdtest.WriteFile(t, dir, name, `{"source":"a","target":"b"}`)
	}
	run := func(want int, command string) string {
		t.Helper()
		var log testutil.Output
		std := cli.IO{Out: io.Discard, Err: &log}
		if code := cli.Run(t.Context(), rootcmd.New(), strings.Fields(command), std); code != want {
			t.Fatalf("%s: got exit code %d, want %d:\n%s", command, code, want, log.String())
		}
		return log.String()
	}
	run(cli.ExitDone, "train --task pairs --data . --out run --state-dir log --steps 1 --batch-size 1 "+
		"--prompt-length 2 --max-target-length 2 --eval-every 1")
	t.Chdir("run")
	run(cli.ExitPermanent, "resume .") // It has finished.
	run(cli.ExitPermanent, "resume ./missing")
	log := run(cli.ExitDone, "resume --steps 2 .")
	if f, err := outputs.ReadJobFile("."); err != nil || !f.Finished || f.Step != 2 {
		t.Errorf("got %+v, %v; want 2 finished steps", f, err)
	}
	if !strings.Contains(log, "resuming job") || regexp.MustCompile(`evaluation"? +step=1`).MatchString(log) {
		t.Errorf("got the log\n%swant a resumed job without the old evaluation", log)
	}
	run(cli.ExitDone, "resume --steps 2 .") // A retry loop repeats the command.
	run(cli.ExitPermanent, "resume --steps 1 .")
}

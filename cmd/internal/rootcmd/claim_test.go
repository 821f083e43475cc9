package rootcmd

import (
	"os"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/coordinator/outputs"
)

// A command that is rejected for its output directory leaves the directory unchanged.
func TestOccupiedOutputDirectory(t *testing.T) {
	busy, finished := t.TempDir(), t.TempDir()
	release, err := outputs.Claim(busy)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	for _, c := range []struct{ args, out, want string }{
		{"train --overwrite", busy, "in use by another process"},
		{"sweep --preset custom --tasks cb", busy, "in use by another process"},
		{"sweep --preset custom --tasks cb", finished, "holds a training run"},
	} {
		cmdtest.WriteFile(t, c.out, "job.json", `{"job_id":"first"}`)
		code, _, stderr := cmdtest.Run(t, nil, append(strings.Fields(c.args), "--steps", "1", "--out", c.out)...)
		if code == 0 || !strings.Contains(stderr, c.want) {
			t.Errorf("%s: exit code %d and %q, want an error with %q", c.args, code, stderr, c.want)
		}
		if entries, err := os.ReadDir(c.out); err != nil || len(entries) != 1 {
			t.Errorf("%s: the directory holds %v (error %v), want only job.json", c.args, entries, err)
		}
	}
}

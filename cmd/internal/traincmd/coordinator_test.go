package traincmd

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
)

func TestDefaultRoots(t *testing.T) {
	dir := t.TempDir()
	for cwd, want := range map[string][]string{dir: {dir}, "/": {}} {
		t.Chdir(cwd)
		if got := defaultRoots(true); got == nil || !slices.Equal(got, want) {
			t.Errorf("in %s: got %#v, want %q", cwd, got, want)
		}
	}
}

func TestQueueRecordsNoJobFlags(t *testing.T) {
	for arg, want := range map[string]bool{"--queue": false, "--local": true} {
		s, log := job.DefaultSettings(), cli.DefaultLog()
		cfg, o := defaults()
		cmd, jobFlags := newCommand(&s, &cfg, &o, &log)
		if err := cmd.Parse([]string{arg}); err != nil {
			t.Fatal(err)
		}
		if err := o.check(cmd, jobFlags, &s, &cfg); err != nil {
			t.Fatal(err)
		}
		if _, err := o.recordCommand(cmd, &cfg); err != nil {
			t.Fatal(err)
		}
		if _, got := cfg.Flags["recipe"]; got != want || cfg.Flags["nodes"] == "" {
			t.Errorf("%s: got the flags %v, want nodes, and recipe: %v", arg, cfg.Flags, want)
		}
	}
}

func TestPreviousJobsOfAQueue(t *testing.T) {
	out := t.TempDir()
	for name, file := range map[string]string{
		"done": `{"job_id":"done","finished":true}`, "killed": `{"job_id":"killed","status":"running"}`, "bad": "{",
	} {
		if err := os.Mkdir(filepath.Join(out, name), 0o755); err != nil {
			t.Fatal(err)
		}
		testutil.WriteFile(t, filepath.Join(out, name, "job.json"), []byte(file))
	}
	if got := previousJobs(&coordinator.Config{Queue: true, Out: out}); len(got) != 1 || got[0].Id != "killed" {
		t.Errorf("got %v, want only the unfinished job", got)
	}
}

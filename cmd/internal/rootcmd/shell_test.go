package rootcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
)

func TestManAndCompletion(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "man1")
	cmdtest.MustRun(t, nil, "man", "--out", dir)
	for name, want := range map[string]string{
		"dpt.1":            "dpt-coord(1)",
		"dpt-train.1":      "</s>",
		"dpt-coord.1":      "workers to wait for",
		"dpt-coord-list.1": "replicas",
		"dpt-worker.1":     "coordinator",
	} {
		page, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil || !strings.Contains(string(page), want) {
			t.Errorf("%s: %v, %d bytes, want %q in it", name, err, len(page), want)
		}
	}
	script := cmdtest.MustRun(t, nil, "completion", "bash")
	for _, p := range programs() {
		one := cmdtest.MustRun(t, nil, "completion", "bash", "--program", p.Name)
		if !strings.Contains(script, one) || !strings.Contains(one, "__start_"+p.Name+" "+p.Name) {
			t.Errorf("completion bash: found nothing for %s", p.Name)
		}
	}
	for _, shell := range []string{"zsh", "fish"} {
		if !strings.Contains(cmdtest.MustRun(t, nil, "completion", shell), "__complete") {
			t.Errorf("the %s script does not call dpt", shell)
		}
	}
	if out := cmdtest.MustRun(t, nil, "__complete", "train", "--meth"); !strings.HasPrefix(out, "--method\t") {
		t.Errorf("completing dpt train --meth: %q", out)
	}
	code, _, errs := cmdtest.Run(t, nil, "completion", "tcsh")
	if code != cli.ExitUsage || !strings.Contains(errs, "bash, zsh, fish") {
		t.Errorf("completion tcsh: exit %d, %s", code, errs)
	}
}

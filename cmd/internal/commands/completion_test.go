package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
)

func TestManAndCompletion(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "man1")
	cmdtest.MustRun(t, nil, "man", "--out", dir)
	for name, want := range map[string]string{
		"dpt.1":            "dpt-coord(1)",
		"dpt-train.1":      "</s>",
		"dpt-coord.1":      "workers before training starts",
		"dpt-coord-list.1": "replicas",
		"dpt-worker.1":     "coordinator",
	} {
		page, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err, name)
		assert.Contains(t, string(page), want, name)
	}

	script := cmdtest.MustRun(t, nil, "completion", "bash")
	for _, p := range programs() {
		one := cmdtest.MustRun(t, nil, "completion", "bash", "--program", p.Name)
		assert.Contains(t, script, one, "completion bash")
		assert.Contains(t, one, "__start_"+p.Name+" "+p.Name, "completion bash")
	}

	for _, shell := range []string{"zsh", "fish"} {
		assert.Containsf(t, cmdtest.MustRun(t, nil, "completion", shell), "__complete",
			"the %s script does not call dpt", shell)
	}

	out := cmdtest.MustRun(t, nil, "__complete", "train", "--meth")
	assert.Truef(t, strings.HasPrefix(out, "--method\t"), "completing dpt train --meth: %q", out)

	code, _, errs := cmdtest.Run(t, nil, "completion", "tcsh")
	assert.Equalf(t, cli.ExitUsage, code, "completion tcsh, %s", errs)
	assert.Contains(t, errs, "bash, zsh, fish", "completion tcsh")
}

// The variable of a flag with a computed default starts as zero, which must not pass for the default.
func TestManualStatesTheDefaults(t *testing.T) {
	pages, err := manPages()
	require.NoError(t, err)

	train := string(pages["dpt-train.1"])
	assert.Regexp(t, `--seed\\fP=N\n.*\(default: 42\)\n`, train)
	assert.Contains(t, train, `--eval-first\fP[=true|false]`)
	for name, page := range pages {
		assert.NotRegexp(t, `\\fP\[?=(0|false|""|)\]?\n`, string(page), name)
	}
}

func TestCompletionOffersPathsAndTasks(t *testing.T) {
	const filesToo = ":0\n"
	for _, flag := range []string{"--task", "--model", "--init", "--config"} {
		assert.Contains(t, cmdtest.MustRun(t, nil, "__complete", "train", flag, ""), filesToo, flag)
	}
	for _, command := range []string{"train", "eval", "predict"} {
		assert.Contains(t, cmdtest.MustRun(t, nil, "__complete", command, "--task", ""), "\ncopa\n", command)
	}
	assert.Contains(t, cmdtest.MustRun(t, nil, "__complete", "sweep", "--tasks", ""), "\ncopa\n")
	assert.Contains(t, cmdtest.MustRun(t, nil, "__complete", "sweep", "--tasks", "cb,co"), "\ncb,copa\n")
	assert.Contains(t, cmdtest.MustRun(t, nil, "__complete", "sweep", "--methods", "lora,d"), "lora,dpt\n")
	for _, command := range []string{"train", "eval"} {
		assert.Contains(t, cmdtest.MustRun(t, nil, "__complete", command, "--metrics", "f1,a"), "f1,accuracy\n")
	}
	assert.NotContains(t, cmdtest.MustRun(t, nil, "__complete", "train", "--method", "lora,d"), "lora,dpt")
	assert.NotContains(t, cmdtest.MustRun(t, nil, "__complete", "train", "--"), "`", "descriptions of the flags")
}

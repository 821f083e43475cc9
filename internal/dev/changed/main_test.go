package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

func TestMain(m *testing.M) { testutil.Main(m) }

// The project's own file is the input, so that its patterns are known to mean the same to Git.
func TestChangedSuites(t *testing.T) {
	file, err := filepath.Abs("../../../.github/suite-paths.yml")
	require.NoError(t, err)
	t.Chdir(t.TempDir())

	run := func(args ...string) {
		identity := []string{"-c", "user.name=test", "-c", "user.email=test@example.com"}
		out, err := exec.Command("git", append(identity, args...)...).CombinedOutput()
		require.NoError(t, err, string(out))
	}
	write := func(path string) {
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		require.NoError(t, os.WriteFile(path, nil, 0o644))
	}
	changed := func(since string) []string {
		suites, err := changedSuites(file, since)
		require.NoError(t, err)
		return suites
	}

	run("init")
	run("commit", "--allow-empty", "--message", "Start")
	write("SECURITY.md")
	assert.Empty(t, changed("HEAD"), "no slow suite reads this file")

	write("deploy/kubernetes/base/job.yaml")
	assert.Equal(t, []string{"k8s-test"}, changed("HEAD"), "a new file")

	run("add", ".")
	run("commit", "--message", "Deploy")
	assert.Empty(t, changed("HEAD"))
	assert.Equal(t, []string{"k8s-test"}, changed("HEAD~"), "a committed file")

	run("branch", "ahead")
	run("switch", "--detach", "HEAD~")
	assert.Empty(t, changed("ahead"), "the changes of another branch")

	write("internal/dev/make/suites.mk")
	assert.Subset(t, changed("HEAD"), []string{"race", "gpu-test", "macos"}, "a path that all suites share")

	_, err = changedSuites(file, "missing")
	assert.ErrorContains(t, err, "git diff")
}

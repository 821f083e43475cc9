package testutil

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestIsCleared(t *testing.T) {
	for _, c := range []struct {
		name             string
		normal, extended bool
	}{
		{"DPT_TOKEN", true, true},
		{"DPT_TLS_DIR", true, true},
		{"COLUMNS", true, true},
		{"XDG_CACHE_HOME", true, true},
		{"HF_TOKEN", true, false},
		{"HUGGINGFACE_HUB_CACHE", true, false},
		{"TRANSFORMERS_OFFLINE", true, false},
		{"DPT_TEST_DATA", false, false},
		{"DPT_EMULATED_CHECK", false, false},
		{"DPT_LIBCUBLASLT", false, false},
		{"PATH", false, false},
		{"TMPDIR", false, false},
	} {
		assert.Equal(t, c.normal, isCleared(c.name, false), c.name)
		assert.Equalf(t, c.extended, isCleared(c.name, true), "%s in an extended test", c.name)
	}
}

// inSubprocess reports whether the test runs in a subprocess that rerun has started.
func inSubprocess() bool { return os.Getenv("DPT_TEST_SUBPROCESS") != "" }

// rerun runs the test in a subprocess, and returns its output.
func rerun(t *testing.T, env ...string) (string, error) {
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^"+t.Name()+"$")
	child.Env = append(os.Environ(), "DPT_TEST_SUBPROCESS=1")
	child.Env = append(child.Env, env...)
	out, err := child.CombinedOutput()
	return string(out), err
}

func TestIsolate(t *testing.T) {
	if !inSubprocess() {
		out, err := rerun(t, "DPT_TOKEN=the user's")
		assert.NoError(t, err, out)
		return
	}

	realHome := os.Getenv("HOME")
	before := goDirectories()
	cleanup := Isolate()
	home := os.Getenv("HOME")
	assert.NotEqual(t, realHome, home)
	assert.DirExists(t, home)
	assert.Empty(t, os.Getenv("DPT_TOKEN"))
	assert.Equal(t, before["GOCACHE"], os.Getenv("GOCACHE"))

	t.Setenv("DPT_TOKEN", "a test's")
	Isolate()()
	assert.Equal(t, "a test's", os.Getenv("DPT_TOKEN"), "after a second call")
	assert.DirExists(t, home, "after a second call")

	cleanup()
	assert.NoDirExists(t, home)
}

func TestWatchdogDumpsAHungTest(t *testing.T) {
	if inSubprocess() {
		watch(t, time.Millisecond)
		select {}
	}

	out, err := rerun(t)
	require.Error(t, err)
	assert.Contains(t, out, "TestWatchdogDumpsAHungTest hangs")
	assert.Contains(t, out, "testing.tRunner", "want the stack of the test's goroutine")
}

func TestFieldsKeepsTheTemporaryDirectoryWhole(t *testing.T) {
	t.Setenv("TMPDIR", "/my files/")
	file := filepath.Join(os.TempDir(), "a")
	assert.Equal(t, []string{"--out", "/my files/a", "b"}, Fields(" --out "+file+"  b"))
}

// A test that waits for a process which has exited fails at once, and can show its output.
func TestAwaitEndsWithTheOutput(t *testing.T) {
	var out Output
	go func() {
		fmt.Fprint(&out, "address already in use")
		out.End()
	}()
	assert.False(t, out.Await("listening"))
	assert.True(t, out.Await("in use"))
}

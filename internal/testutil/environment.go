package testutil

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// isolatedVariable is set in a test process that has its own environment.
const isolatedVariable = "DPT_TEST_ISOLATED"

// Main runs a package's tests after [Isolate]. Call it from TestMain.
func Main(m *testing.M) {
	defer Isolate()()
	m.Run()
}

// Isolate gives the test process a temporary home, and clears the variables that change what the
// programs do. A user who has exported DPT_TOKEN or COLUMNS thus gets the same results as any
// other, and no test writes to the user's home. The caller must call cleanup after the tests.
//
// Isolate does nothing the second time, or in a test's subprocess, which must keep the variables
// that the test has set for it.
func Isolate() (cleanup func()) {
	if os.Getenv(isolatedVariable) != "" {
		return func() {}
	}
	home, err := os.MkdirTemp("", "dpt-home-")
	must(err)

	variables := goDirectories()
	variables["HOME"] = home
	variables[isolatedVariable] = "1"
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); isCleared(name, IsExtended()) {
			must(os.Unsetenv(name))
		}
	}
	for name, value := range variables {
		must(os.Setenv(name, value))
	}

	return func() {
		if err := os.RemoveAll(home); err != nil {
			fmt.Fprintln(os.Stderr, "remove the tests' home:", err)
		}
	}
}

// isCleared reports whether Isolate removes a variable.
func isCleared(name string, extended bool) bool {
	hasPrefix := func(prefixes ...string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	}

	switch {
	case hasPrefix("DPT_TEST_", "DPT_EMULATED_", "DPT_LIBCU"): // These configure the tests themselves.
		return false
	case hasPrefix("HF_", "HUGGING", "TRANSFORMERS_"): // Extended tests download real checkpoints.
		return !extended
	}
	return hasPrefix("DPT_", "XDG_") || name == "COLUMNS" || name == "NO_COLOR" || name == "GOTRACEBACK"
}

// goDirectories returns the variables that keep the go command's caches and settings where they
// are, so that a test which builds a program does not download and compile everything again.
func goDirectories() map[string]string {
	variables := map[string]string{}
	out, err := exec.Command("go", "env", "-json", "GOCACHE", "GOMODCACHE", "GOPATH", "GOENV").Output()
	if err == nil { // A test binary may run on a machine without Go.
		must(json.Unmarshal(out, &variables))
	}
	return variables
}

// must panics if err is not nil. TestMain has no test that it could fail.
func must(err error) {
	if err != nil {
		panic(err)
	}
}

// MemoryDir returns a directory for temporary files, which is in memory if the system has a writable one.
func MemoryDir() string {
	if unix.Access("/dev/shm", unix.W_OK) == nil {
		return "/dev/shm"
	}
	return os.TempDir()
}

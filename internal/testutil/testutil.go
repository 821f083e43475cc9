// Package testutil provides shared test helpers. They fail the test on error.
package testutil

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// ReadFile returns the contents of the file at the joined path.
func ReadFile(t testing.TB, parts ...string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(parts...))
	require.NoError(t, err)
	return data
}

// WriteFile replaces a file atomically.
func WriteFile(t testing.TB, path string, data []byte) {
	t.Helper()
	require.NoError(t, os.WriteFile(path+".new", data, 0o600))
	require.NoError(t, os.Rename(path+".new", path))
}

// RemoveFile removes the file at the joined path.
func RemoveFile(t testing.TB, parts ...string) {
	t.Helper()
	require.NoError(t, os.Remove(filepath.Join(parts...)))
}

// Listen returns a listener on a free loopback port. It is closed when the test ends.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

var portsTried atomic.Int64

// FreeAddr returns a loopback address on which nothing listens. Its port is below the ephemeral
// range, so that neither an outgoing connection nor a listener on port 0 can take it.
func FreeAddr(t testing.TB) string {
	t.Helper()
	const firstPort, ports = 10000, 22000
	for range 1000 {
		offset := 101*os.Getpid() + int(portsTried.Add(1)) // The PID separates concurrent tests.
		addr := fmt.Sprintf("127.0.0.1:%d", firstPort+offset%ports)
		if l, err := net.Listen("tcp", addr); err == nil {
			require.NoError(t, l.Close())
			return addr
		}
	}
	require.FailNow(t, "no free port")
	return ""
}

// Output is a buffer that is safe for concurrent use.
type Output struct {
	mu    sync.Mutex
	buf   bytes.Buffer
	ended atomic.Bool
}

// Write implements io.Writer.
func (o *Output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buf.Write(p)
}

// String returns the buffer's contents.
func (o *Output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buf.String()
}

// Reset empties the buffer.
func (o *Output) Reset() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.buf.Reset()
}

// End declares that nothing more will be written.
func (o *Output) End() { o.ended.Store(true) }

// Await waits until all texts have been written, and reports whether that happened before
// [Output.End] and within [HangLimit].
func (o *Output) Await(texts ...string) bool {
	complete := func() bool {
		all := o.String()
		isMissing := func(text string) bool { return !strings.Contains(all, text) }
		return !slices.ContainsFunc(texts, isMissing)
	}
	poll(func() bool { return o.ended.Load() || complete() })
	return complete()
}

// Eventually polls done until it reports true. After [HangLimit], it fails the test with the name
// of the condition.
func Eventually(t testing.TB, what string, done func() bool) {
	t.Helper()
	require.Truef(t, poll(done), "timed out waiting for %s", what)
}

// poll waits until done reports true. After [HangLimit], it prints the stacks of all goroutines and
// returns false.
func poll(done func() bool) bool {
	deadline := time.Now().Add(HangLimit())
	for !done() {
		if time.Now().After(deadline) {
			stacks := make([]byte, 4<<20)
			fmt.Fprintf(os.Stderr, "%s\n", stacks[:runtime.Stack(stacks, true)])
			return false
		}
		time.Sleep(5 * time.Millisecond)
	}
	return true
}

// Fields splits a command line at spaces, except at those in the name of the temporary directory.
func Fields(line string) []string {
	const placeholder = "\x00TMPDIR\x00"
	temp := filepath.Clean(os.TempDir())
	words := strings.Fields(strings.ReplaceAll(line, temp, placeholder))
	for i, word := range words {
		words[i] = strings.ReplaceAll(word, placeholder, temp)
	}
	return words
}

// Extended skips the test unless DPT_TEST_ALL is set, as it is by "make test-all". Tests call it if
// they download checkpoints or are too expensive for "make test".
func Extended(t testing.TB) {
	t.Helper()
	if !IsExtended() {
		t.Skip("extended test; run make test-all or set DPT_TEST_ALL=1")
	}
}

// IsExtended reports whether extended tests are enabled. See [Extended].
func IsExtended() bool { return os.Getenv("DPT_TEST_ALL") != "" }

// LacksRoot skips a test that needs privileges which it does not have. If DPT_TEST_ROOT is set, the
// test fails instead.
func LacksRoot(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv("DPT_TEST_ROOT") != "" {
		t.Fatalf(format, args...)
	}
	t.Skipf(format, args...)
}

// DataPath returns a path below DPT_TEST_DATA, a directory of public data sets that the repository
// cannot include. It skips the test if the variable is unset, and fails it if the path is missing.
func DataPath(t testing.TB, parts ...string) string {
	t.Helper()
	root := os.Getenv("DPT_TEST_DATA")
	if root == "" {
		t.Skip("requires public data sets; set DPT_TEST_DATA as described in docs/design/testing.md")
	}
	path := filepath.Join(append([]string{root}, parts...)...)
	_, err := os.Stat(path)
	require.NoError(t, err)
	return path
}

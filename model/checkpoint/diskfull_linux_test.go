package checkpoint

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/fsutil"
)

// TestDiskFull simulates a partial write with a 64 KiB file size limit.
func TestDiskFull(t *testing.T) {
	if dir := os.Getenv("CHECKPOINT_TEST_DISKFULL"); dir != "" {
		signal.Ignore(syscall.SIGXFSZ)
		limit := syscall.Rlimit{Cur: 64 << 10, Max: 64 << 10}
		require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit))
		fmt.Println("error:",
			Write(filepath.Join(dir, "w"), []Tensor{F32("a", []int{1 << 20}, make([]float32, 1<<20))}, nil))
		return
	}

	dir := t.TempDir()
	path := filepath.Join(dir, "w")
	require.NoError(t, fsutil.WriteFileAtomic(path, []byte("old")))
	cmd := exec.Command(os.Args[0], "-test.run=^TestDiskFull$")
	cmd.Env = append(os.Environ(), "CHECKPOINT_TEST_DISKFULL="+dir)
	out, err := cmd.CombinedOutput()
	require.NoErrorf(t, err, "%s", out)
	assert.Contains(t, string(out), "error: write "+path+": file too large\n")

	got, _ := os.ReadFile(path)
	assert.Equalf(t, "old", string(got), "the old file became %d bytes", len(got))

	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	assert.Len(t, entries, 1)
}

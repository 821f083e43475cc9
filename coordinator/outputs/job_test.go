package outputs

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// Steps that job.json accounts for are not read, so a corrupt one among them is undetected.
func TestReadJobReadsOnlyTheTail(t *testing.T) {
	dir := t.TempDir()
	lines := []byte("corrupt\n")
	for step := 2; step <= 1000; step++ {
		lines = fmt.Appendf(lines, `{"step":%d,"seconds":2}`+"\n", step)
	}
	testutil.WriteFile(t, filepath.Join(dir, "metrics.jsonl"), lines)
	testutil.WriteFile(t, filepath.Join(dir, "job.json"), []byte(`{"step":990,"seconds":1980}`))
	j, err := ReadJob(dir)
	require.NoError(t, err)
	assert.Equal(t, int64(1000), j.Step)
	assert.Equal(t, 2000.0, j.Seconds)
}

func TestReadJobAfterCrashHasDigestOfLastStep(t *testing.T) {
	dir := t.TempDir()
	testutil.WriteFile(t, filepath.Join(dir, "job.json"), []byte(`{"step":0,"state_digest":"aa"}`))
	testutil.WriteFile(t, filepath.Join(dir, "metrics.jsonl"), []byte(`{"step":1,"state_digest":"bb"}`+"\n"))

	j, err := ReadJob(dir)
	require.NoError(t, err)
	assert.Equal(t, "bb", j.StateDigest)
}

func TestNamedPipeDoesNotBlockReadJob(t *testing.T) {
	for _, name := range []string{"job.json", "metrics.jsonl", "eval.jsonl"} {
		dir := t.TempDir()
		require.NoError(t, syscall.Mkfifo(filepath.Join(dir, name), 0o644))
		if name != "job.json" {
			require.NoError(t, os.WriteFile(filepath.Join(dir, "job.json"), []byte("{}"), 0o644))
		}

		_, err := ReadJob(dir)
		assert.ErrorContains(t, err, name+": it is a named pipe")
	}
}

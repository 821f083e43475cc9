package outputs

import (
	"fmt"
	"path/filepath"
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

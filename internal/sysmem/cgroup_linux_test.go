package sysmem

import (
	"os"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestCgroupLimits(t *testing.T) {
	mount := t.TempDir()
	require.NoError(t, os.CopyFS(mount, fstest.MapFS{
		"pod/memory.max":               {Data: []byte("1000\n")},
		"pod/memory.current":           {Data: []byte("300\n")},
		"pod/memory.stat":              {Data: []byte("anon 200\ninactive_file 100\n")},
		"pod/app/memory.max":           {Data: []byte("max\n")},
		"pod/app/memory.current":       {Data: []byte("300\n")},
		"memory/memory.limit_in_bytes": {Data: []byte("500\n")},
		"memory/memory.usage_in_bytes": {Data: []byte("50\n")},
	}))
	assert.Equal(t, []int64{800, 450}, cgroupLimits(mount, "4:memory:/docker/1\n0::/pod/app\n"))
}

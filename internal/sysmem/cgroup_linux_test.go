package sysmem

import (
	"math"
	"os"
	"runtime/debug"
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
	want := []cgroup{{limit: 1000, used: 200}, {limit: 500, used: 50}}
	assert.Equal(t, want, readCgroups(mount, "4:memory:/docker/1\n0::/pod/app\n"))
}

func TestHeapStaysWithinTheSmallestCgroup(t *testing.T) {
	original := debug.SetMemoryLimit(math.MaxInt64)
	defer debug.SetMemoryLimit(original)
	groups := []cgroup{{limit: 4 << 30, used: 3 << 30}, {limit: 8 << 30}}

	t.Setenv("GOMEMLIMIT", "off")
	limitHeap(groups)
	assert.Equal(t, int64(math.MaxInt64), debug.SetMemoryLimit(-1), "the user's choice was overridden")

	t.Setenv("GOMEMLIMIT", "")
	limitHeap(groups)
	assert.Equal(t, int64(3<<30), debug.SetMemoryLimit(-1))
}

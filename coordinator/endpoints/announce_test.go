package endpoints

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestAnnounce(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "runs", "cb")
	check := func(when string, want ...string) {
		t.Helper()
		found, err := Announced(dir)
		if assert.NoError(t, err, when) {
			assert.Equal(t, want, found, when)
		}
	}

	check("without a directory")
	withdraw, err := Announce(dir, []string{"127.0.0.1:1"}, "")
	require.NoError(t, err)
	check("while a coordinator runs", "127.0.0.1:1")
	withdrawNext, err := Announce(dir, []string{"127.0.0.1:2", "127.0.0.1:3"}, "")
	require.NoError(t, err)

	withdraw()
	check("after the next has begun", "127.0.0.1:2", "127.0.0.1:3")
	left, err := os.ReadFile(filepath.Join(dir, announcementName))
	require.NoError(t, err)
	withdrawNext()
	check("afterwards")
	entries, err := os.ReadDir(dir)
	require.NoError(t, err, "left behind")
	assert.Empty(t, entries, "left behind")
	require.NoError(t, os.WriteFile(filepath.Join(dir, announcementName), left, 0o600))
	check("after a process was killed")
}

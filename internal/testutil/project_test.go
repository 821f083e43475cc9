package testutil

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestProjectFiles(t *testing.T) {
	root := t.TempDir()
	require.NoError(t, os.CopyFS(root, fstest.MapFS{
		"README.md": {}, "main.go": {}, "docs/guide.md": {}, "docs/old.md": {}, "my-model/README.md": {},
		"runs/first/README.md": {}, ".venv/pyvenv.cfg": {}, ".venv/lib/README.md": {},
	}))
	want := []string{"README.md", "docs/guide.md", "docs/old.md", "my-model/README.md"}
	assert.Equal(t, want, ProjectFiles(t, root, ".md"), "in an archive")

	// In a hook, these variables would point Git to the project's own repository.
	for _, name := range []string{"GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"} {
		t.Setenv(name, "")
		require.NoError(t, os.Unsetenv(name))
	}
	require.NoError(t, exec.Command("git", "-C", root, "init").Run())
	require.NoError(t, exec.Command("git", "-C", root, "add", "--force", "README.md", "main.go", "docs").Run())
	require.NoError(t, os.Remove(filepath.Join(root, "docs/old.md")))
	assert.Equal(t, []string{"README.md", "docs/guide.md"}, ProjectFiles(t, root, ".md"), "in a checkout")
}

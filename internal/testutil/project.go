package testutil

import (
	"io/fs"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// ProjectFiles returns the project's files in the directory root whose names end in suffix, as
// slash-separated relative paths.
//
// A checkout may also hold a user's models, data and Python packages, which no test should judge. In
// a Git checkout, the project's files are therefore those that Git tracks. Elsewhere, such as in an
// unpacked archive, they are all files except build outputs, runs and Python environments.
func ProjectFiles(t testing.TB, root, suffix string) []string {
	t.Helper()
	files := os.DirFS(root)
	names := trackedFiles(root)
	if len(names) == 0 {
		var err error
		names, err = archivedFiles(files)
		require.NoError(t, err)
	}

	// Git lists a deleted file until the deletion is staged.
	return slices.DeleteFunc(names, func(name string) bool {
		return !strings.HasSuffix(name, suffix) || !exists(files, name)
	})
}

// trackedFiles returns the files that Git tracks in dir. It returns none if dir is not a checkout.
func trackedFiles(dir string) []string {
	out, err := exec.Command("git", "-C", dir, "ls-files", "-z").Output()
	if err != nil {
		return nil
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 })
}

// archivedFiles returns all files except build outputs, runs and Python environments.
func archivedFiles(files fs.FS) ([]string, error) {
	var names []string
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if !entry.IsDir() {
			names = append(names, name)
			return nil
		}

		isOutput := slices.Contains([]string{".git", "bin", "dist", "runs"}, name)
		isPython := exists(files, path.Join(name, "pyvenv.cfg")) || exists(files, path.Join(name, "conda-meta"))
		if isOutput || isPython {
			return fs.SkipDir
		}
		return nil
	})
	return names, err
}

func exists(files fs.FS, name string) bool {
	_, err := fs.Stat(files, name)
	return err == nil
}

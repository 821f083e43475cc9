package wheel

import (
	"archive/zip"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// python installs a fake interpreter whose pip copies the given wheel.
func python(t *testing.T, wheel string) {
	t.Helper()
	name := filepath.Join(t.TempDir(), "python")
	script := `#!/bin/sh
[ "$3" = --version ] && exit
while [ "$1" != --dest ]; do shift; done
[ "$3" = there==1 ] || { echo "ERROR: No matching distribution found for $3"; exit 1; }
cp '` + wheel + `' "$2/there-1-py3-none-any.whl"
`
	require.NoError(t, os.WriteFile(name, []byte(script), 0o777))
	t.Setenv("PYTHON", name)
}

func TestUnpack(t *testing.T) {
	wheel := filepath.Join(t.TempDir(), "wheel")
	f, err := os.Create(wheel)
	require.NoError(t, err)
	defer f.Close()

	z := zip.NewWriter(f)
	for _, name := range []string{"nvidia/include/cuda.h", "nvidia/include/other.hpp", "nvidia/cuda.h"} {
		w, err := z.Create(name)
		if err == nil {
			_, err = w.Write([]byte("text of " + name))
		}
		require.NoError(t, err)
	}

	require.NoError(t, z.Close())
	python(t, wheel)

	dir := filepath.Join(t.TempDir(), "new", "folder")
	require.NoError(t, Unpack("there==1", "nvidia/include/*.h", dir))
	files, _ := filepath.Glob(filepath.Join(dir, "*"))
	assert.Len(t, files, 1, "want only cuda.h")

	text, err := os.ReadFile(filepath.Join(dir, "cuda.h"))
	assert.Equalf(t, "text of nvidia/include/cuda.h", string(text), "(%v)", err)

	for requirement, want := range map[string]string{
		"there==1": "found no file nothing/* in its wheel",
		"gone==2":  "pip: exit status 1: ERROR: No matching distribution found for gone==2",
	} {
		err := Unpack(requirement, "nothing/*", dir)
		assert.ErrorContains(t, err, want, requirement)
	}
	t.Setenv("PYTHON", "/nowhere/python3")
	err = Unpack("there==1", "*", dir)
	assert.ErrorContains(t, err, "found no /nowhere/python3")
}

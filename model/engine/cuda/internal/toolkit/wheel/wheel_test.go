package wheel

import (
	"archive/zip"
	"os"
	"path/filepath"
	"strings"
	"testing"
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
	if err := os.WriteFile(name, []byte(script), 0o777); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PYTHON", name)
}

func TestUnpack(t *testing.T) {
	wheel := filepath.Join(t.TempDir(), "wheel")
	f, err := os.Create(wheel)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z := zip.NewWriter(f)
	for _, name := range []string{"nvidia/include/cuda.h", "nvidia/include/other.hpp", "nvidia/cuda.h"} {
		w, err := z.Create(name)
		if err == nil {
			_, err = w.Write([]byte("text of " + name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	python(t, wheel)

	dir := filepath.Join(t.TempDir(), "new", "folder")
	if err := Unpack("there==1", "nvidia/include/*.h", dir); err != nil {
		t.Fatal(err)
	}
	if files, _ := filepath.Glob(filepath.Join(dir, "*")); len(files) != 1 {
		t.Errorf("got %q, want only cuda.h", files)
	}
	if text, err := os.ReadFile(filepath.Join(dir, "cuda.h")); string(text) != "text of nvidia/include/cuda.h" {
		t.Errorf("got %q (%v)", text, err)
	}

	for requirement, want := range map[string]string{
		"there==1": "found no file nothing/* in its wheel",
		"gone==2":  "pip: exit status 1: ERROR: No matching distribution found for gone==2",
	} {
		if err := Unpack(requirement, "nothing/*", dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", requirement, err, want)
		}
	}
	t.Setenv("PYTHON", "/nowhere/python3")
	if err := Unpack("there==1", "*", dir); err == nil || !strings.Contains(err.Error(), "found no /nowhere/python3") {
		t.Errorf("got %v", err)
	}
}

//go:build unix

package fsutil

import (
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/dptune/dpt/internal/sysmem"
)

// Named pipes, devices and directories are rejected without blocking. Symlinks to regular files are
// followed.
func TestOnlyRegularFilesAreOpened(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	if err := os.WriteFile(at("file"), []byte("text"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, err := range []error{
		os.Symlink("file", at("link")),
		os.Symlink("/dev/zero", at("device")),
		syscall.Mkfifo(at("pipe"), 0o600),
		os.Mkdir(at("dir"), 0o700),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{
		"file":    "",
		"link":    "",
		"pipe":    "it is a named pipe, want a regular file",
		"device":  "it is a device, want a regular file",
		"dir":     "directory",
		"nowhere": "no such file",
	} {
		for how, read := range map[string]func() ([]byte, error){
			"ReadFile": func() ([]byte, error) { return ReadFile(at(name)) },
			"DirFS":    func() ([]byte, error) { return fs.ReadFile(DirFS(dir), name) },
		} {
			data, err := read()
			if want == "" && (err != nil || string(data) != "text") {
				t.Errorf("%s of %s: %q, %v", how, name, data, err)
			}
			if want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
				t.Errorf("%s of %s: error %v, want %q", how, name, err, want)
			}
		}
	}
	if entries, err := fs.ReadDir(DirFS(dir), "."); err != nil || len(entries) != 5 {
		t.Errorf("%d entries, %v", len(entries), err)
	}
}

// A file larger than the memory is refused before it is read.
func TestFilesThatDoNotFit(t *testing.T) {
	if sysmem.Available() == math.MaxInt64 {
		t.Skip("the free memory is not known here")
	}
	path := filepath.Join(t.TempDir(), "sparse")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(path, 1<<43); err != nil {
		t.Skip("no sparse files here:", err)
	}
	for _, read := range []func() ([]byte, error){
		func() ([]byte, error) { return ReadFile(path) },
		func() ([]byte, error) { return fs.ReadFile(DirFS(filepath.Dir(path)), "sparse") },
	} {
		if _, err := read(); err == nil || !strings.Contains(err.Error(), "8796.1 GB of memory") {
			t.Errorf("a file of 8 TiB: %v", err)
		}
	}
}

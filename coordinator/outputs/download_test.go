package outputs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// Unrelated files in the output directory are never served.
func TestOnlyOutputsAreListedAndOpened(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{
		"job.json", "adapter/adapter_config.json", "secret", "state/log", "adapter/.x.json1234567890123456789",
	} {
		path := filepath.Join(dir, filepath.FromSlash(name))
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("../secret", filepath.Join(dir, "adapter", "link")); err != nil {
		t.Skip("no symbolic links here:", err)
	}
	list, err := Files(dir)
	if want := []string{"job.json", "adapter/adapter_config.json"}; err != nil || !slices.Equal(list, want) {
		t.Errorf("files %v, %v; want %v", list, err, want)
	}
	for _, name := range list {
		f, err := OpenFile(dir, name)
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
	}
	for _, name := range []string{
		"secret", "state/log", "adapter/link", "adapter/../secret", "adapter", "eval.jsonl", "/job.json", "", ".",
	} {
		if f, err := OpenFile(dir, name); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("open %q: %v, %v; want it not to exist", name, f, err)
		}
	}
}

package outputs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Unrelated files in the output directory are never served.
func TestOnlyOutputsAreListedAndOpened(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, written(dir).Reserve("job.json", "eval.jsonl", "adapter/adapter_config.json", "adapter/link"))
	for _, name := range []string{
		"job.json", "adapter/adapter_config.json", "secret", "state/log", "adapter/.x.json1234567890123456789",
		"model/model.safetensors",
	} {
		path := filepath.Join(dir, filepath.FromSlash(name))
		require.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)))
	}

	if err := os.Symlink("../secret", filepath.Join(dir, "adapter", "link")); err != nil {
		t.Skip("no symbolic links here:", err)
	}
	list, err := Files(dir)
	want := []string{"adapter/adapter_config.json", "job.json"}
	require.NoError(t, err)
	assert.Equal(t, want, list)

	for _, name := range list {
		f, err := OpenFile(dir, name)
		require.NoError(t, err)
		f.Close()
	}
	for _, name := range []string{
		"secret", "state/log", "adapter/link", "adapter/../secret", "adapter", "eval.jsonl", "/job.json", "", ".",
		"model/model.safetensors",
	} {
		f, err := OpenFile(dir, name)
		assert.ErrorIsf(t, err, fs.ErrNotExist, "open %q: %v", name, f)
	}
}

package checkpoint

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/fsutil"
)

func TestCopyModel(t *testing.T) {
	complete := fstest.MapFS{configFile: {}, weightsFile: {}, "spiece.model": {}, "notes.txt": {}}
	dir := filepath.Join(t.TempDir(), "model")
	missingShard := fstest.MapFS{configFile: {}, indexFile: {Data: []byte(`{"weight_map":{"w":"1.safetensors"}}`)}}
	assert.ErrorIs(t, CopyModel(dir, missingShard, nil), fs.ErrNotExist, "missing shard")
	require.NoError(t, CopyModel(dir, complete, map[string][]byte{"spiece.model": []byte("parsed")}))
	for _, existing := range []string{dir, filepath.Join(dir, configFile)} {
		assert.Errorf(t, CopyModel(existing, complete, nil), "%s was overwritten", existing)
	}
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	assert.Len(t, entries, 3, "weights and tokenizer")

	written, err := os.ReadFile(filepath.Join(dir, "spiece.model"))
	require.NoError(t, err)
	assert.Equal(t, "parsed", string(written))
}

func TestCopyModelRejectsPrivateKeys(t *testing.T) {
	from := fstest.MapFS{
		"config.json":       {Data: []byte("{}")},
		"model.safetensors": {Data: []byte("-----BEGIN PRIVATE KEY-----\n")},
	}
	out := filepath.Join(t.TempDir(), "out")
	assert.ErrorIs(t, CopyModel(out, from, nil), fsutil.ErrPrivateKey)
	assert.NoDirExists(t, out)
}

package checkpoint

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/redact"
)

func TestCopyModel(t *testing.T) {
	complete := fstest.MapFS{configFile: {}, weightsFile: {}, "spiece.model": {}, "notes.txt": {}}
	dir := filepath.Join(t.TempDir(), "model")
	missingShard := fstest.MapFS{configFile: {}, indexFile: {Data: []byte(`{"weight_map":{"w":"1.safetensors"}}`)}}
	assert.ErrorIs(t, CopyModel(dir, missingShard), fs.ErrNotExist, "missing shard")
	require.NoError(t, CopyModel(dir, complete, "spiece.model", "tokenizer.json"))
	for _, existing := range []string{dir, filepath.Join(dir, configFile)} {
		assert.Errorf(t, CopyModel(existing, complete), "%s was overwritten", existing)
	}
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	assert.Len(t, entries, 3, "weights and tokenizer")
}

func TestCopyModelRejectsPrivateKeys(t *testing.T) {
	from := fstest.MapFS{
		"config.json":       {Data: []byte("{}")},
		"model.safetensors": {},
		"spiece.model":      {Data: []byte("-----BEGIN PRIVATE KEY-----\n")},
	}
	out := filepath.Join(t.TempDir(), "out")
	assert.ErrorIs(t, CopyModel(out, from, "spiece.model"), redact.ErrPrivateKey)
	assert.NoDirExists(t, out)
}

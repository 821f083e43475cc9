package checkpoint

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
)

func TestCopyModel(t *testing.T) {
	complete := fstest.MapFS{configFile: {}, weightsFile: {}, "spiece.model": {}, "notes.txt": {}}
	dir := filepath.Join(t.TempDir(), "model")
	missingShard := fstest.MapFS{configFile: {}, indexFile: {Data: []byte(`{"weight_map":{"w":"1.safetensors"}}`)}}
	if err := CopyModel(dir, missingShard); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("missing shard: got %v, want ErrNotExist", err)
	}
	if err := CopyModel(dir, complete, "spiece.model", "tokenizer.json"); err != nil {
		t.Fatal(err)
	}
	for _, existing := range []string{dir, filepath.Join(dir, configFile)} {
		if err := CopyModel(existing, complete); err == nil {
			t.Errorf("%s was overwritten", existing)
		}
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 3 {
		t.Errorf("got %v, %v; want the config, weights and tokenizer", entries, err)
	}
}

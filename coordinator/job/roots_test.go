package job

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/dptune/dpt/dataset/tokenizer"
)

func TestCheckRoots(t *testing.T) {
	root, outside := t.TempDir(), t.TempDir()
	for link, to := range map[string]string{"good/loop": ".", "bad/x": outside, "indirect/x": "../bad"} {
		link = filepath.Join(root, link)
		if err := errors.Join(os.Mkdir(filepath.Dir(link), 0o700), os.Symlink(to, link)); err != nil {
			t.Fatal(err)
		}
	}
	for suffix, allowed := range map[string]bool{
		"/good": true, "/missing": true,
		"/bad": false, "/bad/x/missing": false, "/indirect": false, "/bad/x/../y": false, "-sibling": false,
	} {
		path := root + suffix
		for _, s := range []Settings{{Model: path}, {Data: path}, {Tokenizer: path}, {Init: path}} {
			if err := s.CheckRoots([]string{root}); (err == nil) != allowed {
				t.Errorf("%s: got %v", suffix, err)
			}
		}
	}
}

func TestTokenizerFilesAreParsed(t *testing.T) {
	for _, name := range tokenizer.Files() {
		dir := fstest.MapFS{"tokenizer_config.json": {Data: []byte(`{"tokenizer_class":"ByT5Tokenizer"}`)}}
		dir[name] = &fstest.MapFile{Data: []byte("PRIVATE KEY")}
		if files, err := TokenizerFiles(dir); err != nil || files[name] != nil {
			t.Errorf("%s: got %q, %v", name, files, err)
		}
	}
}

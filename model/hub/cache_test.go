package hub

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/hub/hubtest"
)

func TestCorruptFileIsNotCached(t *testing.T) {
	c, r := &Client{Cache: t.TempDir(), Offline: true}, Repo{Kind: Models, Name: "org/t5"}
	dir, blob := c.snapshot(r, "commit"), fmt.Sprintf("%s/%x", c.Cache, sha256.Sum256([]byte("good")))
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.Symlink(blob, dir+"/file")); err != nil {
		t.Fatal(err)
	}
	for _, content := range []string{"good", "evil"} {
		testutil.WriteFile(t, blob, []byte(content))
		if _, err := c.Fetch(t.Context(), r, "commit", []string{"file"}); (err == nil) != (content == "good") {
			t.Errorf("%s content: got %v", content, err)
		}
	}
}

func TestLoadRepairsCorruptFiles(t *testing.T) {
	files := map[string][]byte{
		"config.json": []byte(config), "spiece.model": weights(9), "model.safetensors": weights(1),
	}
	c := clientOf(t, hubtest.New(t, files))
	load := func() (string, error) { return c.Model(t.Context(), Repo{Kind: Models, Name: "o/n"}, false) }
	dir, err := load()
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		path := dir + "/" + name
		c.Offline = true
		for i, content := range [][]byte{want, make([]byte, len(want))} {
			at := time.Unix(int64(1+i), 0)
			if err := errors.Join(os.WriteFile(path, content, 0o600), os.Chtimes(path, at, at)); err != nil {
				t.Fatal(err)
			}
			if _, err := load(); (err == nil) != (i == 0) {
				t.Errorf("%s, corrupt %v: got %v offline", name, i > 0, err)
			}
		}
		c.Offline = false
		if _, err := c.Architecture(t.Context(), Repo{Kind: Models, Name: "o/n"}); err != nil {
			t.Errorf("no architecture with a corrupt %s: %v", name, err)
		}
		if _, err := load(); err != nil || !bytes.Equal(testutil.ReadFile(t, path), want) {
			t.Errorf("%s was not repaired: %v", name, err)
		}
	}
}

package hub

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/hub/hubtest"
)

func TestCorruptFileIsNotCached(t *testing.T) {
	c := &Client{Cache: t.TempDir(), Offline: true}
	r := Repo{Kind: Models, Name: "org/t5"}
	dir := c.snapshot(r, "commit")
	blob := fmt.Sprintf("%s/%x", c.Cache, sha256.Sum256([]byte("good")))
	require.NoError(t, errors.Join(os.MkdirAll(dir, 0o700), os.Symlink(blob, dir+"/file")))
	for _, content := range []string{"good", "evil"} {
		testutil.WriteFile(t, blob, []byte(content))
		_, err := c.Fetch(t.Context(), r, "commit", []string{"file"})
		assert.Equalf(t, content == "good", err == nil, "%s content: got %v", content, err)
	}
}

func TestLoadRepairsCorruptFiles(t *testing.T) {
	files := map[string][]byte{
		"config.json": []byte(config), "spiece.model": weights(9), "model.safetensors": weights(1),
	}
	c := clientOf(t, hubtest.New(t, files))
	load := func() (string, error) { return c.Model(t.Context(), Repo{Kind: Models, Name: "o/n"}, false) }
	dir, err := load()
	require.NoError(t, err)

	for name, want := range files {
		path := dir + "/" + name
		c.Offline = true
		for i, content := range [][]byte{want, make([]byte, len(want))} {
			at := time.Unix(int64(1+i), 0)
			require.NoError(t, errors.Join(os.WriteFile(path, content, 0o600), os.Chtimes(path, at, at)))
			_, err := load()
			assert.Equalf(t, i == 0, err == nil, "%s, corrupt %v: got %v offline", name, i > 0, err)
		}
		c.Offline = false
		_, err := c.Config(t.Context(), Repo{Kind: Models, Name: "o/n"})
		assert.NoErrorf(t, err, "no architecture with a corrupt %s", name)

		_, err = load()
		require.NoErrorf(t, err, "%s was not repaired", name)
		assert.Equalf(t, want, testutil.ReadFile(t, path), "%s was not repaired", name)
	}
}

package hub

import (
	"encoding/hex"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub/hubtest"
)

var pinned = Repo{Kind: Models, Name: "o/n", Revision: hubtest.Commit1}

const encoderDir = "../parity/testdata/encoders/bert"

// partialEncoder serves a sentence encoder, and returns a client that has cached what Transformers would.
func partialEncoder(t *testing.T) (h *hubtest.Hub, c *Client, snapshot string) {
	files := map[string][]byte{}
	for _, name := range append(smallFiles(), "model.safetensors") {
		if data, err := fs.ReadFile(os.DirFS(encoderDir), name); err == nil {
			files[name] = data
		}
	}

	h = hubtest.New(t, files)
	c = clientOf(t, h)
	snapshot, err := c.Fetch(t.Context(), pinned, hubtest.Commit1,
		[]string{"config.json", "model.safetensors", "tokenizer.json"})
	require.NoError(t, err)
	return h, c, snapshot
}

func digestIn(t *testing.T, dir string) string {
	ckpt, err := checkpoint.OpenModel(dir)
	require.NoError(t, err)
	defer ckpt.Close()
	digest, err := model.Digest(ckpt)
	require.NoError(t, err)
	return hex.EncodeToString(digest[:])
}

func TestPartialSnapshotIsCompleted(t *testing.T) {
	h, c, snapshot := partialEncoder(t)
	whole, partial := digestIn(t, encoderDir), digestIn(t, snapshot)
	require.NotEqual(t, whole, partial)

	dir, err := c.Model(t.Context(), pinned, false)
	require.NoError(t, err)
	assert.Equal(t, whole, digestIn(t, dir))

	_, before := h.Since(0)
	_, err = c.Model(t.Context(), pinned, false)
	require.NoError(t, err)
	requests, _ := h.Since(before)
	assert.Empty(t, requests, "the snapshot is now known to be complete")

	// A run that started on the partial snapshot keeps its model and that model's name.
	earlier := AsTrained(dir, partial, c.Logger)
	assert.Equal(t, partial, digestIn(t, earlier))
	assert.Equal(t, pinned.String(), NameOf(earlier))
	assert.Equal(t, earlier, AsTrained(dir, partial, c.Logger), "the second time")
	assert.Equal(t, dir, AsTrained(dir, whole, c.Logger))
	assert.Equal(t, dir, AsTrained(dir, "another", c.Logger))
}

func TestArchitectureOfAPartialSnapshotHasItsPooling(t *testing.T) {
	_, c, _ := partialEncoder(t)
	want, err := model.ReadArchitecture(encoderDir)
	require.NoError(t, err)
	dir, err := c.Config(t.Context(), pinned)
	require.NoError(t, err)
	got, err := model.ReadArchitecture(dir)
	require.NoError(t, err)
	assert.Equal(t, want.Canonical(), got.Canonical())
}

func TestUnreachableHubCostsACachedStartOneRequest(t *testing.T) {
	h, c, snapshot := partialEncoder(t)
	h.Fault = func(w http.ResponseWriter, _ *http.Request) bool {
		w.WriteHeader(http.StatusServiceUnavailable)
		return true
	}

	_, before := h.Since(0)
	_, err := c.Config(t.Context(), pinned)
	require.NoError(t, err)
	another := *c
	dir, err := another.Model(t.Context(), pinned, false)
	require.NoError(t, err)
	assert.Equal(t, snapshot, dir)
	requests, _ := h.Since(before)
	assert.Len(t, requests, 1)
}

func TestSnapshotThatIsKnownToBePartialIsRefused(t *testing.T) {
	h, c, snapshot := partialEncoder(t)
	h.Fault = forbid("1_Pooling")
	_, err := c.Model(t.Context(), pinned, false)
	assert.ErrorContains(t, err, "complete the cached model")
	assert.NoFileExists(t, filepath.Join(snapshot, modulesFile))
}

func TestRepositoryInGitsSHA256Format(t *testing.T) {
	h := modelHub(t)
	h.Commit = strings.Repeat("5", sha256Digits)
	c := clientOf(t, h)
	dir, err := c.Model(t.Context(), testRepo, false)
	require.NoError(t, err)
	assert.Equal(t, "o/n@"+h.Commit, NameOf(dir))

	c.Offline = true
	_, err = c.Model(t.Context(), testRepo, true)
	require.NoError(t, err)

	require.NoError(t, os.WriteFile(filepath.Join(dir, "config.json"), []byte(config+" "), 0o600))
	_, err = c.Model(t.Context(), testRepo, true)
	assert.ErrorContains(t, err, "config.json is corrupt")
}

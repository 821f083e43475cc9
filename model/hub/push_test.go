package hub

import (
	"errors"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/hub/hubtest"
)

// TestPush checks that a push survives transient faults, and that a second push uploads no LFS
// objects.
func TestPush(t *testing.T) {
	dir := t.TempDir()
	files := map[string]string{
		"README.md": "# card\n", "adapter_config.json": "{}", "adapter_model.safetensors": strings.Repeat("x", 5000),
		"more/empty.txt": "",
	}

	for name, text := range files {
		path := filepath.Join(dir, name)
		err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600))
		require.NoError(t, err)
	}

	require.NoError(t, os.WriteFile(filepath.Join(dir, ".secret"), []byte("no"), 0o600))
	h := hubtest.New(t, nil)
	h.Token = "mine"

	broken := map[string]bool{}
	h.Fault = func(w http.ResponseWriter, r *http.Request) bool { // each request fails once
		if broken[r.URL.Path] {
			return false
		}
		broken[r.URL.Path] = true
		http.Error(w, "", http.StatusServiceUnavailable)
		return true
	}

	c := clientOf(t, h)
	repo := Repo{Kind: Models, Name: "o/n"}
	_, err := c.Push(t.Context(), repo, dir, "first", false)
	assert.ErrorContains(t, err, "HF_TOKEN", "without a token")

	c.Token = "mine"
	var reported int64
	c.Progress = func(_ string, written, _ int64) { reported = max(reported, written) }
	at, err := c.Push(t.Context(), repo, dir, "first", true)
	require.NoError(t, err)
	assert.Equal(t, h.URL+"/o/n/commit/"+hubtest.Commit2, at)
	assert.Equalf(t, int64(5000), reported, "progress reported %d bytes", reported)

	want := slices.Sorted(maps.Keys(files))
	assert.Equal(t, want, slices.Sorted(maps.Keys(h.Files)))

	for name, text := range files {
		assert.Equal(t, text, string(h.Files[name]), name)
	}
	_, before := h.Since(0)
	_, err = c.Push(t.Context(), repo, dir, "second", false)
	require.NoError(t, err)
	requests, _ := h.Since(before)
	assert.Falsef(t, slices.ContainsFunc(requests, func(r string) bool { return strings.HasPrefix(r, "PUT") }),
		"the second push uploads again: %v", requests)

	// A token that cannot create repositories can still write to an existing one.
	h.DenyCreate = true
	_, err = c.Push(t.Context(), repo, dir, "third", false)
	assert.NoError(t, err)

	h.Files = nil
	_, err = c.Push(t.Context(), repo, dir, "none", false)
	assert.ErrorContains(t, err, "403", "missing repository and no permission to create it")

	h.Token = "another"
	var refused *RefusedError
	_, err = c.Push(t.Context(), repo, dir, "third", false)
	assert.ErrorAs(t, err, &refused, "with a wrong token")

	_, err = c.Push(t.Context(), repo, t.TempDir(), "empty", false)
	assert.ErrorContains(t, err, "found no file", "an empty directory")
}

func TestPushDeletesTheRemainsOfAnotherAdapter(t *testing.T) {
	h := hubtest.New(t, map[string][]byte{"LICENSE": []byte("text")})
	c := clientOf(t, h)
	c.Token = "mine"

	peft := []string{"adapter_model.safetensors", "adapter_config.json", "spiece.model"}
	module := []string{"adapter_model.safetensors", "config.json", "modeling_dpt.py", "tokenizer.json"}
	for _, names := range [][]string{peft, module, peft} {
		dir := t.TempDir()
		for _, name := range names {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600))
		}

		_, err := c.Push(t.Context(), Repo{Kind: Models, Name: "o/n"}, dir, "update", false)
		require.NoError(t, err)
		assert.ElementsMatch(t, append(names, "LICENSE"), slices.Collect(maps.Keys(h.Files)))
	}
}

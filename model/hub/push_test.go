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
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, ".secret"), []byte("no"), 0o600); err != nil {
		t.Fatal(err)
	}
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
	if err == nil || !strings.Contains(err.Error(), "HF_TOKEN") {
		t.Errorf("without a token: %v", err)
	}
	c.Token = "mine"
	var reported int64
	c.Progress = func(_ string, written, _ int64) { reported = max(reported, written) }
	at, err := c.Push(t.Context(), repo, dir, "first", true)
	if err != nil {
		t.Fatal(err)
	}
	if want := h.URL + "/o/n/commit/" + hubtest.Commit2; at != want {
		t.Errorf("the commit is at %s, want %s", at, want)
	}
	if reported != 5000 {
		t.Errorf("progress reported %d bytes, want 5000", reported)
	}
	if want := slices.Sorted(maps.Keys(files)); !slices.Equal(slices.Sorted(maps.Keys(h.Files)), want) {
		t.Errorf("the hub has %v, want %v", slices.Sorted(maps.Keys(h.Files)), want)
	}
	for name, text := range files {
		if string(h.Files[name]) != text {
			t.Errorf("%s has %d bytes, want %d", name, len(h.Files[name]), len(text))
		}
	}
	_, before := h.Since(0)
	if _, err := c.Push(t.Context(), repo, dir, "second", false); err != nil {
		t.Fatal(err)
	}
	requests, _ := h.Since(before)
	if slices.ContainsFunc(requests, func(r string) bool { return strings.HasPrefix(r, "PUT") }) {
		t.Errorf("the second push uploads again: %v", requests)
	}

	// A token that cannot create repositories can still write to an existing one.
	h.DenyCreate = true
	if _, err := c.Push(t.Context(), repo, dir, "third", false); err != nil {
		t.Error(err)
	}
	h.Files = nil
	if _, err := c.Push(t.Context(), repo, dir, "none", false); err == nil || !strings.Contains(err.Error(), "403") {
		t.Errorf("missing repository and no permission to create it: %v", err)
	}

	h.Token = "another"
	var refused *RefusedError
	if _, err := c.Push(t.Context(), repo, dir, "third", false); !errors.As(err, &refused) {
		t.Errorf("with a wrong token: %v, want a refusal", err)
	}
	if _, err := c.Push(t.Context(), repo, t.TempDir(), "empty", false); err == nil ||
		!strings.Contains(err.Error(), "found no file") {
		t.Errorf("an empty directory: %v", err)
	}
}

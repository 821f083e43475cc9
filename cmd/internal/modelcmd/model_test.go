package modelcmd

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub/hubtest"
	"github.com/dptune/dpt/model/tiny"
)

// A model that is uploaded to a hub can be used by name in every command.
func TestModelsByName(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "tiny-t5")
	cmdtest.MustRun(t, nil, "model", "export", "--out", dir)
	files := map[string][]byte{}
	for _, name := range listDir(t, dir) {
		files[name] = testutil.ReadFile(t, dir, name)
	}
	all := []string{"config.json", "model.safetensors", "tokenizer_config.json"}
	if names := listDir(t, dir); !slices.Equal(names, all) {
		t.Fatalf("exported %v, want %v", names, all)
	}
	code, _, errs := cmdtest.Run(t, nil, "model", "export", "--out", dir)
	if code != 1 || len(listDir(t, filepath.Dir(dir))) != 1 {
		t.Errorf("into a directory with files: exit %d, stderr %q, want 1 and nothing left", code, errs)
	}

	h := hubtest.New(t, files)
	home := t.TempDir()
	t.Setenv("HF_HOME", home)
	t.Setenv("HF_ENDPOINT", h.URL)
	const question = `"Gus knows that Jane sang."`
	want := cmdtest.MustRun(t, strings.NewReader(question), "predict", "--model", dir)
	if got := cmdtest.MustRun(t, strings.NewReader(question), "predict", "--model", "o/n"); got != want {
		t.Errorf("hub model: got %q, want the exported model's %q", got, want)
	}
	batches := cmdtest.MustRun(t, nil, "data", "batches", "--task", "cb", "--model", dir)
	if got := cmdtest.MustRun(t, nil, "data", "batches", "--task", "cb", "--model", "o/n"); got != batches {
		t.Error("the hub model's batches differ from the exported model's")
	}
	snapshot := filepath.Join(home, "hub", "models--o--n", "snapshots", hubtest.Commit1)
	if got := cmdtest.MustRun(t, nil, "model", "get", "o/n"); got != snapshot+"\n" {
		t.Errorf("model get prints %q, want %s", got, snapshot)
	}
	if got := cmdtest.MustRun(t, nil, "model", "list"); !strings.HasPrefix(got, "o/n@"+hubtest.Commit1+"\t") ||
		!strings.HasSuffix(got, "\t"+snapshot+"\n") {
		t.Errorf("model list prints %q, want o/n in %s", got, snapshot)
	}

	for _, args := range [][]string{
		{"data", "preview", "--task", "cb", "--examples", "0"},
		{"bench", "step", "--passes", "1", "--batch", "1", "--no-limit"},
	} {
		cmdtest.MustRun(t, nil, append(args, "--model", "o/n")...)
	}

	// The cache works offline, including through the repository's cache directory.
	t.Setenv("HF_HUB_OFFLINE", "1")
	for _, model := range []string{"o/n", snapshot, filepath.Dir(filepath.Dir(snapshot))} {
		if got := cmdtest.MustRun(t, strings.NewReader(question), "predict", "--model", model); got != want {
			t.Errorf("offline %s: got %q, want %q", model, got, want)
		}
	}
	code, _, errs = cmdtest.Run(t, strings.NewReader(question), "predict", "--model", "o/other")
	if code != 1 || !strings.Contains(errs, "o/other is not in the cache") {
		t.Errorf("offline with an uncached model: exit %d, stderr %q", code, errs)
	}
	m, err := checkpoint.OpenModel(snapshot)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	embedded, err := tiny.Open()
	if err != nil {
		t.Fatal(err)
	}
	got, err := model.Digest(m)
	if original, err2 := model.Digest(embedded); err != nil || err2 != nil || got != original {
		t.Errorf("digest %x (%v, %v), want %x", got, err, err2, original)
	}
	if err := os.RemoveAll(home); err != nil {
		t.Error(err)
	}
}

package dashboard

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/tiny"
)

// A model's file is replaced after its job has ended. The prediction form must neither follow a
// link out of the roots nor quote the file.
func TestPredictionIsConfined(t *testing.T) {
	root, outside := t.TempDir(), filepath.Join(t.TempDir(), "config.json")
	if err := os.CopyFS(root, tiny.FS()); err != nil {
		t.Fatal(err)
	}
	open := func() error {
		var d Dashboard
		d.Confine([]string{root})
		defer d.predictor.close()
		return d.predictor.open(t.Context(), root, 8, 8)
	}
	if err := open(); err != nil {
		t.Fatal(err)
	}
	config := filepath.Join(root, "config.json")
	if err := errors.Join(os.Rename(config, outside), os.Symlink(outside, config)); err != nil {
		t.Fatal(err)
	}
	if err := open(); err == nil {
		t.Error("a link out of the root was followed")
	}
	if err := os.Remove(config); err != nil {
		t.Fatal(err)
	}
	testutil.WriteFile(t, config, []byte(`{"model_type": "secret"}`))
	if err := open(); err == nil || !strings.Contains(err.Error(), "secret") ||
		strings.Contains(redact.Message(err), "secret") {
		t.Errorf("got %v, want an error that quotes the file only before redaction", err)
	}
}

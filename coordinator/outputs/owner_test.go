package outputs

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator/internal/jobtest"
	"github.com/dptune/dpt/coordinator/job"
)

// An output directory has one writer and one job. Another job is rejected unless it overwrites, and
// stale temporary files are removed.
func TestOutputDirectoryBelongsToOneJob(t *testing.T) {
	j := jobtest.Load(t, func(*job.Settings) {})
	o := &Options{Dir: t.TempDir()}
	files := map[string]string{
		"metrics.jsonl":                     `{"step":1,"loss":1}` + "\n",
		"eval.jsonl":                        "{}\n",
		"adapter.safetensors":               "prompt",
		"adapter/adapter_model.safetensors": "adapter",
		"job.json":                          `{"job_id":"a","status":"finished","step":1,"settings":{"task":"cb"}}`,

		"notes.tmp": "the user's own",
		".adapter.safetensors1234567890123456789":        "half written",
		"adapter/.adapter_config.json123456789012345678": "half written",
	}
	for name, text := range files {
		path := filepath.Join(o.Dir, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	// expect checks which files are present and unchanged.
	expect := func(when string, is func(name string) bool) {
		t.Helper()
		for name, text := range files {
			data, err := os.ReadFile(filepath.Join(o.Dir, filepath.FromSlash(name)))
			if complete := err == nil && string(data) == text; complete != is(name) {
				t.Errorf("%s: %s is unchanged: %v, want %v", when, name, complete, !complete)
			}
		}
	}

	_, err := openWriter(o, j.Handle(), "b", 1)
	if err == nil || !strings.Contains(err.Error(), "(a, task cb, finished at step 1)") {
		t.Errorf("different job: got %v, want an error that names the first job", err)
	}
	expect("another job", func(string) bool { return true })

	w, err := openWriter(o, j.Handle(), "a", 1)
	if err != nil {
		t.Fatal(err)
	}
	whole := func(name string) bool { return !strings.Contains(name, "1234567890") }
	expect("the same job", whole)
	if _, err := openWriter(o, j.Handle(), "a", 1); !errors.Is(err, errInUse) {
		t.Errorf("a second writer: %v, want %v", err, errInUse)
	}
	if err := w.close(); err != nil {
		t.Fatal(err)
	}

	o.Overwrite = true
	if w, err = openWriter(o, j.Handle(), "b", 1); err != nil {
		t.Fatal(err)
	}
	defer w.close()
	if w.last != 0 {
		t.Errorf("%d steps of the previous job were attributed to the new one", w.last)
	}
	// job.json is the recorder's next file.
	expect("written over", func(name string) bool { return name == "notes.tmp" || name == "job.json" })
}

func TestClaim(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "runs", "cb")
	release, err := Claim(dir)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Claim(dir); !errors.Is(err, errInUse) {
		t.Errorf("a second claim: %v, want %v", err, errInUse)
	}
	release()
	if release, err = Claim(dir); err != nil {
		t.Fatalf("after the release: %v", err)
	}
	release()
}

package job_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator/internal/jobtest"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
)

// A custom task's spec is independent of the file format, survives the queue's encoding, and
// changes with its config.
func TestCustomTask(t *testing.T) {
	load := func(labels string, files ...string) (*job.Job, error) {
		d, err := dataset.ParseTaskConfig([]byte(
			"name = \"own\"\nsource = \"{text}\"\nanswer = \"is\"\nlabels = [" + labels + "]\n"))
		if err != nil {
			t.Fatal(err)
		}
		dir := t.TempDir()
		for i := 0; i < len(files); i += 2 {
			if err := os.WriteFile(filepath.Join(dir, files[i]), []byte(files[i+1]), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return jobtest.TryLoad(func(s *job.Settings) {
			s.Task, s.Data, s.TaskConfigs, s.BatchSize, s.MicroBatch = "own", dir, []dataset.TaskConfig{d}, 2, 1
			request, err := s.Request()
			if err != nil {
				t.Fatal(err)
			}
			if *s, err = job.ParseRequest(request); err != nil {
				t.Fatal(err)
			}
		})
	}
	csv, err := load(`"a", "b"`, "train.csv", "text,is\nx,a\ny,b\n", "val.csv", "text,is\nz,a\n")
	if err != nil {
		t.Fatal(err)
	}
	lines, err := load(`"a", "b"`, "train.jsonl", `{"text":"x","is":0}`+"\n"+`{"text":"y","is":1}`+"\n",
		"validation.tsv", "text\tis\nz\ta\n")
	if err != nil {
		t.Fatal(err)
	}
	if a, b := string(csv.Spec.Canonical()), string(lines.Spec.Canonical()); a != b || csv.Spec.TaskConfigs == "" ||
		csv.Spec.EvalExamples != 1 {
		t.Errorf("the specs of equal rows are\n%s\n%s", a, b)
	}
	tasks, err := csv.Spec.Tasks()
	if err != nil || len(tasks) != 1 || !slices.Equal(tasks[0].Labels(dataset.DPT), []string{"a", "b"}) {
		t.Errorf("the spec's tasks are %v (%v), want the one that the settings describe", tasks, err)
	}
	if diff, err := job.DiffSpec(csv.Spec.Canonical(), lines.Spec); diff != "" || err != nil {
		t.Errorf("read back, the spec differs: %s (%v)", diff, err)
	}
	other, err := load(`"a", {data = "b", name = "c"}`, "train.csv", "text,is\nx,a\ny,b\n", "val.csv", "text,is\nz,a\n")
	if err != nil || other.Spec.TaskConfigs == csv.Spec.TaskConfigs {
		t.Errorf("a different task config has digest %s, error %v", other.Spec.TaskConfigs, err)
	}

	// An unreadable split is not treated as missing.
	_, err = load(`"a", "b"`, "train.csv", "text,is\nx,a\n", "val.xlsx", "")
	if err == nil || !strings.Contains(err.Error(), "val.xlsx") {
		t.Errorf("error is %v, want one that names val.xlsx", err)
	}
}

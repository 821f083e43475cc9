package jobcmd

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
)

// writeRun writes a run directory in which each letter stands for one step's state digest.
func writeRun(t *testing.T, name string, lr float64, states string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), name)
	data, err := json.Marshal(outputs.JobFile{
		Settings: job.Spec{Task: "cb", LR: lr, EvalSplit: "val", Steps: 8},
		Status:   "finished", Step: int64(len(states)), PromptStep: 2, BestScore: 100 * lr,
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	testutil.WriteFile(t, filepath.Join(dir, "job.json"), data)
	var lines strings.Builder
	for i, state := range states {
		fmt.Fprintf(&lines, `{"step":%d,"loss":%g,"seconds":0.5,"state_digest":"%c"}`+"\n", i+1, lr, state)
	}
	testutil.WriteFile(t, filepath.Join(dir, "metrics.jsonl"), []byte(lines.String()))
	return dir
}

func TestDiff(t *testing.T) {
	a := writeRun(t, "a", 0.3, "abcd")
	for _, test := range []struct {
		states string
		want   string
	}{
		{"abcd", "bitwise identical in all common steps, up to step 4."},
		{"ab", "bitwise identical in all common steps, up to step 2."},
		{"abxy", "bitwise identical up to step 2, and differ from step 3 on."},
		{"xyz", "The trainer states differ from step 1 on."},
		{"", "no step in common"},
	} {
		out := cmdtest.MustRun(t, nil, "diff", a, writeRun(t, "b", 0.1, test.states))
		if !strings.Contains(out, test.want) {
			t.Errorf("%q: want %q in\n%s", test.states, test.want, out)
		}
		for _, row := range [][]string{{"lr", "0.3", "0.1"}, {"best", "score", "30.00%", "at", "step", "2", "10.00%"}} {
			if !strings.Contains(strings.Join(strings.Fields(out), " "), strings.Join(row, " ")) {
				t.Errorf("want %v in\n%s", row, out)
			}
		}
		if strings.Contains(out, "task") {
			t.Errorf("a setting that both have:\n%s", out)
		}
	}
	if code, _, errs := cmdtest.Run(t, nil, "diff", a, t.TempDir()); code != 1 ||
		!strings.Contains(errs, "no job.json") {
		t.Errorf("no run: exit %d, %s", code, errs)
	}
}

package trialload

import (
	"bytes"
	"math"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
)

func TestMain(m *testing.M) {
	MainIfSubprocess()
	m.Run()
}

func TestMemoryLimit(t *testing.T) {
	s := job.DefaultSettings()
	s.Task, s.Data = "pairs", t.TempDir()
	row := `{"source":"` + strings.Repeat("a", 1000) + `","target":"b"}` + "\n"
	testutil.WriteFile(t, filepath.Join(s.Data, "train.jsonl"), []byte(row))
	if err := Run(t.Context(), s, math.MaxInt64); err != nil {
		t.Error(err)
	}
	testutil.WriteFile(t, filepath.Join(s.Data, "train.jsonl"), bytes.Repeat([]byte(row), 100_000))
	if err := Run(t.Context(), s, 16<<20); err == nil || !strings.Contains(err.Error(), "more than 16 MiB") {
		t.Errorf("got %v, want an error that names the limit", err)
	}
}

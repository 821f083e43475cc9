// Package jobtest makes jobs for tests: the default settings, with a small random model.
package jobtest

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model/modeltest"
)

// Model is the directory of the model while Main runs.
var Model string

// Main creates the model, runs the tests and returns the exit status. Call it from TestMain.
func Main(m *testing.M) int { return modeltest.Main(m, &Model) }

// Settings returns the default settings with Model.
func Settings() job.Settings {
	s := job.PaperSettings()
	s.Model = Model
	return s
}

// RTE returns a data directory, for Settings.Data, whose only file is RTE's training split with the
// given lines.
func RTE(t testing.TB, lines ...string) string {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "RTE"), 0o755))
	data := strings.Join(lines, "\n") + "\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "RTE", "train.jsonl"), []byte(data), 0o644))
	return dir
}

// Load applies change to Settings and loads the job.
func Load(t testing.TB, change func(s *job.Settings)) *job.Job {
	t.Helper()
	j, err := TryLoad(change)
	require.NoError(t, err)
	j.ID = ids.NewJobID()
	return j
}

// TryLoad is like Load, but returns the error.
func TryLoad(change func(s *job.Settings)) (*job.Job, error) {
	s := Settings()
	change(&s)
	return job.Load(s, slog.New(slog.DiscardHandler))
}

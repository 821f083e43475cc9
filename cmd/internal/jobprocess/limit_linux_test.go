package jobprocess

import (
	"bytes"
	"io"
	"log/slog"
	"math"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/internal/testutil"
)

func TestMain(m *testing.M) {
	MainIfSubprocess()
	testutil.Main(m)
}

// load loads pairs with the given rows in a process that may use limit bytes.
func load(t *testing.T, rows []byte, limit int64, change func(*job.Settings)) (*job.Handle, error) {
	t.Helper()
	s := job.PaperSettings()
	s.Task = "pairs"
	s.Data = t.TempDir()
	s.PromptLength = 2
	s.BatchSize = 2
	testutil.WriteFile(t, filepath.Join(s.Data, "train.jsonl"), rows)
	change(&s)
	request, err := s.Request()
	require.NoError(t, err)

	logger := slog.New(slog.DiscardHandler)
	c := &job.Cache{Logger: logger, StartProcess: Starter(limit, logger)}
	return c.Load(t.Context(), "id", "name", request)
}

func TestMemoryLimit(t *testing.T) {
	row := []byte(`{"source":"` + strings.Repeat("a", 1000) + `","target":"b"}` + "\n")
	_, err := load(t, row, math.MaxInt64, func(*job.Settings) {})
	assert.NoError(t, err)

	_, err = load(t, bytes.Repeat(row, 100_000), 16<<20, func(*job.Settings) {})
	require.ErrorContains(t, err, "more than 16 MiB")
	assert.Falsef(t, job.IsUnavailable(err), "got %v, want a permanent error that names the limit", err)
}

func TestCrashIsLogged(t *testing.T) {
	var log bytes.Buffer
	t.Setenv("GOMEMLIMIT", "secret") // The runtime reports this as a fatal error.
	conn, err := Starter(math.MaxInt64, slog.New(slog.NewTextHandler(&log, nil)))()
	require.NoError(t, err)
	_, _ = io.ReadAll(conn)
	err = conn.Close()
	assert.NotContains(t, err.Error(), "secret")
	assert.Contains(t, log.String(), "secret")
}

// A small file can describe a batch that the coordinator could not hold.
func TestLargeBatchStaysInTheProcess(t *testing.T) {
	row := []byte(`{"source":"` + strings.Repeat("a", 60_000) + `","target":"b"}` + "\n")
	j, err := load(t, bytes.Repeat(row, 200), math.MaxInt64, func(s *job.Settings) {
		s.BatchSize = 200
		s.MaxSourceLength = 1 << 16
	})
	require.NoError(t, err)
	_, err = j.Plan(t.Context(), 1)
	require.Error(t, err)
	assert.Contains(t, redact.Message(err), "lower --batch-size", "want a batch that is too large")
}

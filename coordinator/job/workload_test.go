package job_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
)

func TestOnlyALongJobLogsItsSize(t *testing.T) {
	logOf := func(steps int64) string {
		var log strings.Builder
		s := job.PaperSettings()
		s.Steps = steps
		_, err := job.Load(s, slog.New(slog.NewTextHandler(&log, nil)))
		require.NoError(t, err)
		return log.String()
	}

	assert.NotContains(t, logOf(100), "long job")
	assert.Regexp(t, `steps=100 epochs=3.12 one_cpu_core=`, logOf(100))
	assert.Regexp(t, `steps=100000000 .+ one_a100_bf16=.+\n.+long job.+--steps`, logOf(100_000_000))
}

package job_test

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
)

func TestBudget(t *testing.T) {
	// Truncation makes every batch 16 × (5 + 4 + 1) = 160 tokens.
	for _, c := range []struct{ steps, stepLimit, tokenLimit, want int64 }{
		{0, 40, 0, 40},
		{0, 40, 1600, 10},
		{0, 40, 1599, 9},
		{0, 40, 1, 1},
		{0, 40, 1e6, 40},
		{50, 40, 1600, 50},
	} {
		s := job.PaperSettings()
		s.PromptLength = 5
		s.MaxSourceLength = 4
		s.MaxTargetLength = 1
		s.EvalEvery = -1
		s.Task = "pairs"
		s.Data = t.TempDir()
		row := `{"source": "one two three four five", "target": "six"}` + "\n"
		testutil.WriteFile(t, filepath.Join(s.Data, "train.jsonl"), []byte(strings.Repeat(row, 16)))
		s.Steps = c.steps
		s.StepLimit = c.stepLimit
		s.TokenLimit = c.tokenLimit
		j, err := job.Load(s, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		assert.Equalf(t, c.want, j.Spec.Steps, "%+v", c)
	}
}

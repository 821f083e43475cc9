package job_test

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
)

// loadNotices loads a task in a process of its own, and returns its notices and the
// coordinator's log.
func loadNotices(t *testing.T, task dataset.TaskConfig, rows string) (notices, log string) {
	data := t.TempDir()
	testutil.WriteFile(t, filepath.Join(data, "train.csv"), []byte(rows))

	var logged strings.Builder
	cache, _ := pipeProcesses(&logged)
	j, err := cache.Load(t.Context(), "id", "name", request(t, func(s *job.Settings) {
		s.Task = task.Name
		s.TaskConfigs = []dataset.TaskConfig{task}
		s.Data = data
		s.Shots = 0
	}))
	require.NoError(t, err)
	return fmt.Sprint(j.Notices), logged.String()
}

func TestNoticesStateTheLengthAndTheWarnings(t *testing.T) {
	task := dataset.TaskConfig{Name: dataset.Custom, Source: "{x}", Answer: "y"}
	notices, log := loadNotices(t, task, "x,y\na,<unk>\nb,c\n")

	assert.Regexp(t, `job length steps=\d+ epochs=\S+`, notices)
	assert.Contains(t, notices, "split=train checked=2 characters=<unk> targets=1 share=50%")
	assert.NotContains(t, log, "<nil>", "the task of the column flags has no name to log")
}

func TestAStartedJobLoadsWithoutAdvice(t *testing.T) {
	data := t.TempDir()
	testutil.WriteFile(t, filepath.Join(data, "train.csv"), []byte("x,y\na,<unk>\nb,c\n"))
	queued := request(t, func(s *job.Settings) {
		s.Task = dataset.Custom
		s.TaskConfigs = []dataset.TaskConfig{{Name: dataset.Custom, Source: "{x}", Answer: "y"}}
		s.Data = data
		s.Shots = 0
	})

	var committed []byte
	for _, wantAdvice := range []bool{true, false} {
		var logged strings.Builder
		cache, _ := pipeProcesses(&logged)
		cache.CommittedSpec = func(string) []byte { return committed }
		j, err := cache.Load(t.Context(), "id", "name", queued)
		require.NoError(t, err)
		assert.Equal(t, wantAdvice, strings.Contains(logged.String(), "checked=2"), logged.String())
		committed = j.Spec.Canonical()
	}
}

func TestNoticesRevealNoLabel(t *testing.T) {
	task := dataset.TaskConfig{Name: "t", Source: "{x}", Answer: "y"}
	task.Labels = []dataset.Label{{Data: "a"}, {Data: "hunter2"}}
	notices, log := loadNotices(t, task, "x,y\n"+strings.Repeat("1,a\n", 100)+"2,hunter2\n")

	require.Contains(t, log, "hunter2")
	assert.Contains(t, notices, "a class has only one example")
	assert.NotContains(t, notices, "hunter2")
}

func TestFullRankPromptCausesAWarning(t *testing.T) {
	noticesAtRank := func(rank int) string {
		s := job.PaperSettings()
		s.PromptLength = 8
		s.Bottleneck = rank
		j, err := job.Load(s, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		return fmt.Sprint(j.Notices)
	}

	assert.NotContains(t, noticesAtRank(7), "not low-rank")
	assert.Contains(t, noticesAtRank(8), "not low-rank")
	assert.Contains(t, noticesAtRank(10), "bottleneck=10 prompt_length=8")
}

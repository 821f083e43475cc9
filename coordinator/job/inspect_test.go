package job_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/internal/testutil"
)

// A hung inspection must not hold the callers that have given up.
func TestWaitForAnInspectionIsCancelable(t *testing.T) {
	hanging := make(chan struct{})
	cache := &job.Cache{StartProcess: func() (io.ReadWriteCloser, error) {
		close(hanging)
		<-t.Context().Done()
		return nil, errors.New("the test has ended")
	}}
	go func() { _, _ = cache.Inspect(t.Context(), job.Files{}) }()
	<-hanging

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := cache.Inspect(ctx, job.Files{})
	assert.ErrorIs(t, err, context.Canceled)
}

func TestInspectInAProcess(t *testing.T) {
	root := t.TempDir()
	for name, source := range map[string]string{"encoder": "encoders/bert", "decoder": "decoders/llama"} {
		require.NoError(t, os.CopyFS(filepath.Join(root, name), os.DirFS("../../model/parity/testdata/"+source)))
	}
	require.NoError(t, os.Mkdir(filepath.Join(root, "other"), 0o755))
	testutil.WriteFile(t, filepath.Join(root, "other", "config.json"), []byte(`{"model_type": "private"}`))

	cache, processes := pipeProcesses(io.Discard)
	cache.Roots = []string{root}
	inspect := func(model string) (job.Description, error) {
		return cache.Inspect(t.Context(), job.Files{Model: model})
	}

	for name, want := range map[string]job.Family{"encoder": job.Encoder, "decoder": job.Decoder} {
		description, err := inspect(filepath.Join(root, name))
		require.NoError(t, err)
		assert.Equal(t, want, description.Family)
		assert.Positive(t, description.Dim)
		assert.Len(t, description.LoRATargets, 2)
		assert.Len(t, processes, 1, "the coordinator must not parse the config itself")
		<-processes
	}

	_, err := inspect(filepath.Join(root, "other"))
	require.ErrorContains(t, err, "private")
	assert.NotContains(t, redact.Message(err), "private", "a client must not see the contents of a file")

	_, err = inspect(t.TempDir())
	assert.ErrorContains(t, err, "outside the coordinator's data roots")
}

func TestInspectData(t *testing.T) {
	root := t.TempDir()
	table := filepath.Join(root, "table.csv")
	testutil.WriteFile(t, table, []byte("text,label,private\n"+strings.Repeat("good,yes,a\nbad,no,b\n", 10)))
	chat := filepath.Join(root, "chat.jsonl")
	testutil.WriteFile(t, chat, []byte(`{"prompt": "hello", "completion": "hi"}`))

	inspect := func(query job.DataQuery) (*job.ColumnTask, error) {
		cache, _ := pipeProcesses(io.Discard)
		cache.Roots = []string{root}
		description, err := cache.Inspect(t.Context(), job.Files{Data: &query})
		return description.Task, err
	}

	query := job.DataQuery{
		Path:     table,
		Config:   dataset.TaskConfig{Name: dataset.Custom, Source: "{text}", Answer: "label"},
		Classify: true,
	}
	local, err := job.InferTask(nil, root, query, nil)
	require.NoError(t, err)
	remote, err := inspect(query)
	require.NoError(t, err)
	assert.Equal(t, local.Config, remote.Config)
	assert.Equal(t, 20, remote.Examples)

	remote, err = inspect(job.DataQuery{Path: chat, Config: dataset.TaskConfig{Name: dataset.Custom}})
	require.NoError(t, err)
	assert.Equal(t, "prompt", remote.Config.Messages)

	query.Config.Answer = "other"
	_, err = inspect(query)
	require.ErrorContains(t, err, "private")
	assert.NotContains(t, redact.Message(err), "private", "a client must not see the contents of a file")
	assert.Contains(t, redact.Message(err), "column is missing")

	query.Path = filepath.Join(t.TempDir(), "table.csv")
	_, err = inspect(query)
	assert.ErrorContains(t, err, "outside the coordinator's data roots")
}

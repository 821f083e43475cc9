package job_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/internal/testutil"
)

// pipeProcesses returns a cache whose processes are goroutines, and a channel with their ends of
// the connections. Closing one is a crash.
func pipeProcesses(log io.Writer) (*job.Cache, chan net.Conn) {
	started := make(chan net.Conn, 10)
	logger := slog.New(slog.NewTextHandler(log, nil))
	return &job.Cache{Logger: logger, StartProcess: func() (io.ReadWriteCloser, error) {
		parent, child := net.Pipe()
		started <- child
		go job.Serve(child, 1<<30)
		return parent, nil
	}}, started
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestProcessGivesTheSameResults(t *testing.T) {
	ctx := t.Context()
	r := request(t, func(s *job.Settings) {
		s.Task = "cb"
		s.EvalEvery = 0
	})

	c, _ := pipeProcesses(io.Discard)
	var results [2][]any
	for i, c := range []*job.Cache{c, {Logger: c.Logger}} {
		j := must(c.Load(ctx, "id", "name", r))
		scoring := job.Scoring{Set: job.FullSet}
		set := must(j.Examples(ctx, job.FullSet))
		for _, e := range set.Examples {
			scoring.Outputs = append(scoring.Outputs,
				&coordpb.Output{Tokens: e.Target[:len(e.Target)-1], LossSum: 3, LossTokens: 2})
		}

		var initial bytes.Buffer
		export := job.Export{Dir: t.TempDir(), Params: make([]float32, j.Spec.Parameters)}
		require.NoError(t, errors.Join(j.WriteInitial(ctx, &initial), j.Export(ctx, export)))
		scores := must(j.Score(ctx, scoring))
		assert.Equal(t, 100.0, scores.Score)
		assert.Equal(t, 1.5, scores.Loss)
		assert.Equal(t, j.InitialInline, initial.Bytes())

		results[i] = []any{
			j.Spec.Canonical(), must(j.Plan(ctx, 2)).Digest, scores, set.Limits,
			testutil.ReadFile(t, export.Dir, "adapter.safetensors"),
		}
	}

	assert.Equal(t, results[1], results[0], "the results differ")
}

func TestProcessLifetime(t *testing.T) {
	data := t.TempDir()
	file := filepath.Join(data, "train.jsonl")
	testutil.WriteFile(t, file, []byte(`{"source":"a","target":"b"}`))
	var log bytes.Buffer

	c, started := pipeProcesses(&log)
	ctx, release := context.WithCancel(t.Context())
	j := must(c.Load(ctx, "id", "name", request(t, func(s *job.Settings) {
		s.Task = "pairs"
		s.Data = data
		s.Shots = 0
		s.EvalEvery = 0
	})))
	assert.Contains(t, log.String(), "no validation split", "the log lacks the process's warning")

	(<-started).Close()
	_, err := j.Plan(ctx, 1)
	assert.NoError(t, err, "after one crash")

	(<-started).Close()
	testutil.WriteFile(t, file, []byte(`{"source":"other","target":"b"}`))
	_, err = j.Plan(ctx, 2)
	assert.Truef(t, job.IsUnavailable(err),
		"after a crash and a change of the data: got %v, want an unavailable job", err)

	<-started
	testutil.WriteFile(t, file, []byte(`{"source":"a","target":"b"}`))
	_, err = j.Plan(ctx, 2)
	assert.NoError(t, err, "after the data is restored")

	release()
	child := <-started
	testutil.Eventually(t, "the process ends", func() bool { return child.SetDeadline(time.Time{}) != nil })
	_, err = j.Plan(t.Context(), 3)
	assert.Error(t, err, "after its release")
	assert.Empty(t, started, "after its release")
}

// Neither an invalid file nor the IDs that workers put in their errors may reveal a file's
// contents.
func TestProcessRevealsNoContents(t *testing.T) {
	for content, want := range map[string]string{
		"hunter2\n":            "",
		"a\nhunter2,hunter2\n": "train.csv:2 is invalid",
		"-----BEGIN EC PRIVATE KEY-----\nhunter2\n": "holds a private key",
	} {
		data := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(data, "train.csv"), []byte(content), 0o600))
		c, _ := pipeProcesses(io.Discard)
		j, err := c.Load(t.Context(), "id", "name", request(t, func(s *job.Settings) {
			d := dataset.TaskConfig{Name: "t", Source: "{line}", Answer: "line", ID: "line"}
			d.Columns = []string{"line"}
			s.Task = "t"
			s.TaskConfigs = []dataset.TaskConfig{d}
			s.Data = data
			s.Shots = 0
		}))

		if want == "" {
			require.NoError(t, err, content)
			id := must(j.Plan(t.Context(), 1)).Micro[0].Examples[0].Id
			assert.Equal(t, "train.csv:1", id, "workers must know the example by its location")
		} else {
			require.Error(t, err, content)
			assert.Contains(t, redact.Message(err), want, content)
			assert.NotContains(t, redact.Message(err), "hunter2", content)
		}
	}
}

// A label that only the validation file has is file contents too.
func TestReportRevealsNoUnseenLabel(t *testing.T) {
	data := t.TempDir()
	testutil.WriteFile(t, filepath.Join(data, "train.csv"), []byte("x,y\n1,a\n2,b\n"))
	testutil.WriteFile(t, filepath.Join(data, "val.csv"), []byte("x,y\n3,a\n4,hunter2\n"))

	c, _ := pipeProcesses(io.Discard)
	j := must(c.Load(t.Context(), "id", "name", request(t, func(s *job.Settings) {
		d := dataset.TaskConfig{Name: "t", Source: "{x}", Answer: "y"}
		d.Labels = []dataset.Label{{Data: "a"}, {Data: "b"}}
		s.Task = "t"
		s.TaskConfigs = []dataset.TaskConfig{d}
		s.Data = data
		s.Shots = 0
		s.EvalEvery = 1
	})))

	for _, samples := range []bool{false, true} {
		scores := must(j.Score(t.Context(), job.Scoring{
			Set: job.FullSet, Outputs: []*coordpb.Output{{LossTokens: 1}, {LossTokens: 1}}, Samples: samples,
		}))
		report := string(scores.Report)
		assert.Equal(t, samples, strings.Contains(report, "hunter2"))
		assert.NotEqual(t, samples, strings.Contains(report, "(unseen label)"))
	}
}

package job_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/internal/jobtest"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/redact"
)

// Errors sent to a client include a file's location but none of its contents.
func TestErrorsAreRedacted(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, filepath.FromSlash(name)) }
	secrets := map[string]string{
		"text":   "TOKEN=hunter2 and more than a line\nof it",
		"string": `"hunter2"`,
		"object": `{"hunter2": "hunter2", "model_type": "hunter2", "d_model": "hunter2", "premise": "hunter2"}`,
	}

	const unusable = " is invalid; see the log of the process that read it for details"
	for name, secret := range secrets {
		for _, file := range []string{
			"data/RTE/train.jsonl", "model/config.json", "model/model.safetensors", "prompt", "tokenizer",
		} {
			require.NoError(t, os.MkdirAll(filepath.Dir(at(file)), 0o700))
			require.NoError(t, os.WriteFile(at(file), []byte(secret), 0o600))
		}
		for _, tt := range []struct {
			change func(*job.Settings)
			want   string
		}{
			{func(s *job.Settings) { s.Data = at("data") }, at("data/RTE/train.jsonl") + ":1" + unusable},
			{func(s *job.Settings) { s.Model = at("model") }, "model " + at("model") + unusable},
			{func(s *job.Settings) { s.Init = at("prompt") }, "initial adapter " + at("prompt") + unusable},
			{func(s *job.Settings) { s.Tokenizer = at("tokenizer") }, "tokenizer " + at("tokenizer") + unusable},
			{func(s *job.Settings) { s.Init = at("nowhere") },
				"initial adapter " + at("nowhere") + ": no such file or directory"},
			{func(s *job.Settings) { s.Init = os.DevNull },
				"initial adapter " + os.DevNull + ": it is a device, want a regular file"},
		} {
			s := jobtest.Settings()
			tt.change(&s)
			_, err := job.Load(s, slog.New(slog.DiscardHandler))
			require.Errorf(t, err, "%s: no error, want %q", name, tt.want)
			assert.Equalf(t, tt.want, redact.Message(err), "%s: a submitter reads; the error is %v", name, err)
		}
	}
}

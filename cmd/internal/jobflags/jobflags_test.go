package jobflags

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
)

func TestDependentDefaults(t *testing.T) {
	for _, test := range []struct {
		args       string
		lr         float64
		microBatch int
	}{
		{"", 0.3, 2},
		{"--method ft", 1e-4, 2},
		{"--method ft --lr 0.3", 0.3, 2},
		{"--batch-size 1", 0.3, 1},
		{"--micro-batch 8", 0.3, 8},
	} {
		s, err := ParseRemote(t.Context(), strings.Fields(test.args))
		if err != nil || s.LR != test.lr || s.MicroBatch != test.microBatch {
			t.Errorf("got lr %g, micro-batch %d, %v; want %+v", s.LR, s.MicroBatch, err, test)
		}
	}
}

func TestParseRemoteIgnoresEnvironment(t *testing.T) {
	t.Setenv("DPT_SEED", "7")
	t.Setenv("DPT_CONFIG", "missing.toml")
	s, err := ParseRemote(t.Context(), strings.Fields("--task cb --steps 9 --data relative"))
	if err != nil || s.Task != "cb" || s.Steps != 9 || s.Seed != job.DefaultSettings().Seed || !filepath.IsAbs(s.Data) {
		t.Errorf("got %+v, %v", s, err)
	}
}

func TestParseRemoteRejects(t *testing.T) {
	const secret = "topSecretToken"
	file := filepath.Join(t.TempDir(), "credentials.toml")
	testutil.WriteFile(t, file, []byte("password = "+secret))
	for args, want := range map[string]string{
		"--config " + file:               "--config is not supported",
		"--task " + file:                 "--task",
		"--steps many":                   "--steps many",
		"more":                           "unexpected argument more",
		"--help":                         "not supported",
		"--batch-size 1 --micro-batch 2": "micro-batch",
	} {
		_, err := ParseRemote(t.Context(), strings.Fields(args))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), secret) {
			t.Errorf("%s: got %v, want %q and no file contents", args, err, want)
		}
	}
}

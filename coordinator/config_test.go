package coordinator_test

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/internal/jobtest"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/worker"
)

func TestMain(m *testing.M) { os.Exit(jobtest.Main(m)) }

func TestInvalidConfig(t *testing.T) {
	for want, change := range map[string]func(*coordinator.Config){
		"Config.Listener":   func(c *coordinator.Config) { *c = coordinator.Config{} },
		"Config.Out":        func(c *coordinator.Config) { c.Out = "" },
		"minimum of 3":      func(c *coordinator.Config) { c.Nodes, c.MinNodes = 2, 3 },
		"heartbeat timeout": func(c *coordinator.Config) { c.HeartbeatTimeout = -1 },
		"all-reduce":        func(c *coordinator.Config) { c.AllReduce = "tree" },
		"commit window":     func(c *coordinator.Config) { c.CommitWindow = -1 },
		"audit fraction":    func(c *coordinator.Config) { c.Audit = 2 },
	} {
		cfg := coordinator.Config{Listener: testutil.Listen(t), Out: t.TempDir()}
		change(&cfg)
		if _, err := coordinator.Run(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error containing %q", err, want)
		}
	}
	for _, cfg := range []worker.Config{{}, {Listener: testutil.Listen(t)}} {
		if err := worker.Run(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "is required") {
			t.Errorf("got %v, want an error that names the missing field", err)
		}
	}
}

// A job runs with only the required fields set, and its state directory stays tied to it.
func TestStandaloneJobWithDefaults(t *testing.T) {
	s := jobtest.Settings()
	s.Steps, s.EvalEvery, s.BatchSize, s.MicroBatch, s.PromptLength, s.Bottleneck = 2, -1, 2, 1, 4, 2
	cfg := coordinator.Config{Settings: s, Listener: testutil.Listen(t), Out: t.TempDir()}
	workerCfg := worker.Config{Coordinators: []string{cfg.Listener.Addr().String()}, Listener: testutil.Listen(t)}
	workerErr := make(chan error, 1)
	go func() { workerErr <- worker.Run(t.Context(), workerCfg) }()
	first, err := coordinator.Run(t.Context(), cfg)
	if err != nil || first.Steps != 2 || first.AlreadyDone {
		t.Fatalf("got %+v, %v; want 2 new steps", first, err)
	}
	if err := <-workerErr; err != nil {
		t.Errorf("worker: %v", err)
	}

	cfg.Listener, cfg.Queue = testutil.Listen(t), true
	if _, err := coordinator.Run(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "standalone job") {
		t.Errorf("queue mode: got %v, want the state directory rejected", err)
	}

	prompt := testutil.ReadFile(t, cfg.Out, "adapter.safetensors")
	testutil.RemoveFile(t, cfg.Out, "adapter.safetensors")
	cfg.Listener, cfg.Queue = testutil.Listen(t), false
	second, err := coordinator.Run(t.Context(), cfg)
	if err != nil || !second.AlreadyDone || second.StateDigest != first.StateDigest {
		t.Fatalf("second run: got %+v, %v; want the finished job", second, err)
	}
	if !bytes.Equal(prompt, testutil.ReadFile(t, cfg.Out, "adapter.safetensors")) {
		t.Error("the second run did not restore the prompt")
	}
}

package local

import (
	"bytes"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/replica"
	"github.com/dptune/dpt/model/checkpoint"
)

var updateFixture = flag.Bool("update-fixture", false, "regenerate the upgrade fixture")

// The committed output of an earlier build must load, and its job must match the same settings.
func TestUpgrade(t *testing.T) {
	const fixture = "testdata/format1"
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s := job.DefaultSettings()
	s.Task, s.Steps, s.BatchSize, s.PromptLength, s.Bottleneck, s.EvalEvery = "cb", 2, 2, 2, 1, -1
	train := func(out string) (*coordinator.Result, error) {
		return Train(t.Context(), Config{Config: coordinator.Config{Settings: s, Out: out}})
	}
	if *updateFixture {
		must(os.RemoveAll(fixture))
		_, err := train(fixture)
		must(err)
		must(os.RemoveAll(fixture + "/tensorboard")) // Its file names contain the host name.
	}
	for _, name := range []string{"prompt.safetensors", "adapter"} {
		_, err := checkpoint.ReadAdapter(filepath.Join(fixture, name))
		must(err)
	}
	out := t.TempDir()
	must(os.CopyFS(out, os.DirFS(fixture)))
	if res, err := train(out); err != nil || !res.AlreadyDone || res.Steps != 2 {
		t.Fatalf("got %+v, %v; want the finished job", res, err)
	}

	must(os.WriteFile(out+"/state/format", []byte("999"), 0o600))
	before, err := os.ReadFile(out + "/state/raft.db")
	must(err)
	if _, err := train(out); !errors.Is(err, replica.ErrFormat) {
		t.Errorf("got %v, want ErrFormat", err)
	}
	if after, _ := os.ReadFile(out + "/state/raft.db"); !bytes.Equal(before, after) {
		t.Error("a rejected log was modified")
	}
}

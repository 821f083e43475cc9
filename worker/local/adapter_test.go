package local

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/tiny"
	"github.com/dptune/dpt/worker"
)

// topicSettings returns the fast recipe for a task whose validation words do not occur in training.
func topicSettings(t *testing.T, method, head string, multiLabel bool) job.Settings {
	t.Helper()
	s := job.DefaultSettings()
	s.Data, s.Task, s.Recipe, s.Method, s.Head = t.TempDir(), "topic", "fast", method, head
	task := dataset.TaskConfig{Name: s.Task, Source: "{text}", Answer: "label", MultiLabel: multiLabel}
	var rows [2][]byte
	for class, words := range []string{
		"dog cat horse cow sheep tiger rabbit monkey elephant goat wolf deer",
		"France Spain Japan Brazil Canada Egypt India Italy Germany Mexico Sweden Kenya",
		"red blue green yellow purple pink brown black white gray violet beige",
	} {
		task.Labels = append(task.Labels, dataset.Label{Data: fmt.Sprint(class)})
		for i, word := range strings.Fields(words) {
			rows[i/8] = fmt.Appendf(rows[i/8], `{"text": %q, "label": %d}`+"\n", word, class)
		}
	}
	testutil.WriteFile(t, filepath.Join(s.Data, "train.jsonl"), rows[0])
	testutil.WriteFile(t, filepath.Join(s.Data, "val.jsonl"), rows[1])
	s.TaskConfigs = []dataset.TaskConfig{task}
	if err := s.ApplyRecipe(func(name string) bool { return name == "head" }); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestAdaptersDoNotDependOnWorkersOrRestarts(t *testing.T) {
	for name, s := range map[string]job.Settings{
		"dpt and head":     topicSettings(t, "dpt", job.HeadAuto, false),
		"lora":             topicSettings(t, adapter.MethodLoRA, job.HeadLM, false),
		"multi-label lora": topicSettings(t, adapter.MethodLoRA, job.HeadAuto, true),
	} {
		t.Run(name, func(t *testing.T) {
			if s.Method == adapter.MethodLoRA {
				testutil.Extended(t)
			}
			s.BatchSize, s.MicroBatch, s.Steps = 6, 2, 6
			s.MaxTargetLength = 2
			train := func(out string, workers int, interrupt bool) *coordinator.Result {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				res, err := Train(ctx, Config{
					Config: coordinator.Config{
						Settings: s, Out: out, Nodes: workers, Logger: slog.New(slog.DiscardHandler),
					},
					OnUpdate: func(u *coordpb.JobUpdate) {
						if interrupt && len(u.Steps) > 0 {
							cancel()
						}
					},
				})
				if err != nil && !errors.As(err, new(*coordinator.StoppedError)) {
					t.Fatal(err)
				}
				return res
			}
			one, several := t.TempDir(), t.TempDir()
			res := train(one, 1, false)
			train(several, 3, true)
			train(several, 2, false)
			const file = "final.safetensors"
			if !bytes.Equal(testutil.ReadFile(t, one, file), testutil.ReadFile(t, several, file)) {
				t.Error("the adapters differ")
			}
			checkInference(t, s, filepath.Join(one, file), res.Evaluations[len(res.Evaluations)-1].Loss)
		})
	}
}

func TestPerLayerMuonDoesNotDependOnWorkersOrFailures(t *testing.T) {
	for _, head := range []string{job.HeadLM, job.HeadLinear} {
		s := topicSettings(t, "dpt", head, false)
		s.PromptLayers, s.InitFrom, s.Optimizer = adapter.LayersAll, "", optim.Muon
		s.BatchSize, s.MicroBatch, s.Steps, s.MaxTargetLength = 6, 2, 6, 2
		one, three := t.TempDir(), t.TempDir()
		res, err := Train(t.Context(), Config{Config: coordinator.Config{Settings: s, Out: one}})
		if err != nil {
			t.Fatal(err)
		}

		// The first worker to compute its third gradient stops before it is summed.
		var killed atomic.Bool
		cfg := Config{Config: coordinator.Config{Settings: s, Out: three, Nodes: 3}}
		cfg.RunWorker = func(ctx context.Context, i int, addr string) error {
			ctx, kill := context.WithCancel(ctx)
			defer kill()
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				return err
			}
			steps := 0
			err = worker.Run(ctx, worker.Config{
				Coordinators: []string{addr}, ID: fmt.Sprint(i), Listener: listener,
				Logger: slog.New(slog.DiscardHandler),
				Mark: func(point string) {
					if point != worker.BeforeReduce {
						return
					}
					if steps++; steps == 3 && killed.CompareAndSwap(false, true) {
						listener.Close()
						kill()
					}
				},
			})
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
		if _, err := Train(t.Context(), cfg); err != nil || !killed.Load() {
			t.Fatalf("%s: got %v, and a killed worker: %v", head, err, killed.Load())
		}
		const file = "final.safetensors"
		if !bytes.Equal(testutil.ReadFile(t, one, file), testutil.ReadFile(t, three, file)) {
			t.Errorf("%s: the adapters differ", head)
		}
		checkInference(t, s, filepath.Join(one, file), res.Evaluations[len(res.Evaluations)-1].Loss)
	}
}

// checkInference checks that a saved adapter reproduces the validation loss, and that a head's
// predictions equal its evaluation outputs.
func checkInference(t *testing.T, s job.Settings, path string, loss float64) {
	t.Helper()
	p, err := pipeline.Open(t.Context(), pipeline.Config{
		Model: "tiny", ModelFS: tiny.FS(), Adapter: path, MaxTargetLength: s.MaxTargetLength,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	split, err := dataset.Load(os.DirFS(s.Data), p.Schema().Task, "val", dataset.DPT)
	if err != nil {
		t.Fatal(err)
	}
	e, err := p.Evaluate(t.Context(), split)
	if err != nil || math.Abs(e.Loss-loss) > 1e-9 {
		t.Fatalf("got a loss of %v (%v), want %v", e.Loss, err, loss)
	}
	for i := 0; i < len(split.Eval) && p.Adapter().Head != nil; i++ {
		got, err := p.Predict(t.Context(), p.Text(split.Eval[i].Source))
		if err != nil || got[0].Label != e.Outputs[i] {
			t.Errorf("example %d: got %v (%v), want %q", i, got, err, e.Outputs[i])
		}
	}
}

func TestPublishedCheckpointLearns(t *testing.T) {
	testutil.Extended(t)
	for _, method := range []string{"dpt", adapter.MethodLoRA} {
		s := topicSettings(t, method, job.HeadAuto, false)
		s.Model = "google/flan-t5-small"
		res, err := Train(t.Context(), Config{Config: coordinator.Config{Settings: s, Out: t.TempDir()}})
		if err != nil {
			t.Fatal(err)
		}
		first, last := res.Evaluations[0], res.Evaluations[len(res.Evaluations)-1]
		if last.Score < 80 || last.Loss >= first.Loss {
			t.Errorf("%s: got a score of %.1f and losses from %v to %v, want at least 80 and a decrease",
				method, last.Score, first.Loss, last.Loss)
		}
	}
}

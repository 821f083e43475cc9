package sim

import (
	"encoding/json"
	"flag"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model"
)

var projectionFile = flag.String("projection", "", "write the projection of ReCoRD to this JSON Lines file")

// TestWeakScaling checks that the protocol adds little to a step beyond the hops of the all-reduce.
// On the fake clock, only the model, network latency and log appends take time.
func TestWeakScaling(t *testing.T) {
	const compute, rtt, hops = time.Second, 80 * time.Millisecond, 2
	want := (compute + hops*rtt/2).Seconds()
	got := simulatedStepSeconds(t, 8, compute, rtt)
	assert.GreaterOrEqual(t, got, 0.98*want)
	assert.LessOrEqual(t, got, 1.02*want)
}

// TestReCoRDProjection generates the projection in docs/results/cluster: the default job on T5-Large, on
// GPUs that share a 10 Gbit/s network. Only the time of a pass is assumed; the protocol is the real
// one.
func TestReCoRDProjection(t *testing.T) {
	if *projectionFile == "" {
		t.Skip("pass -projection FILE to generate the projection")
	}

	// These fit estimates of 19, 38 and 120 ms for 2, 8 and 32 examples of 170 tokens on an A100 in
	// bfloat16. With its prompt, an example in a sample of ReCoRD has 340 tokens on average.
	const fixedTime, timePerToken = 12 * time.Millisecond, 20 * time.Microsecond
	const timePerExample = 340 * timePerToken
	const batch, warmup = 32, 10
	const promptLength = 54 // This has as many parameters as the default prompt of T5-Large.

	f, err := os.Create(*projectionFile)
	require.NoError(t, err)
	defer f.Close()

	for _, gpus := range []int{1, 4, 8, 16, 32, 64} {
		examplesPerGPU := time.Duration(max(1, batch/gpus))
		run := site{
			workers: gpus, batch: batch, steps: 2 * warmup, promptLength: promptLength,
			bandwidth:   bandwidth{up: 10e9 / 8, down: 10e9 / 8},
			exampleTime: func(string) time.Duration { return timePerExample + fixedTime/examplesPerGPU },
		}.run(t)

		require.NoError(t, json.NewEncoder(f).Encode(map[string]any{
			"workers": gpus, "used_workers": run.last().Workers, "step_ms": 1000 * run.stepTime(warmup),
		}))
	}
}

// simulatedStepSeconds returns the mean step time with one micro-batch per worker, three replicas
// and the same round-trip time on all links.
func simulatedStepSeconds(t *testing.T, workers int, compute, rtt time.Duration) (mean float64) {
	t.Helper()
	const skipped, measured = 4, 8
	plan := Plan{Seed: 1, Replicas: 3, Workers: workers, CommitEvery: 1, CommitWindow: 1}

	options := Options{
		Settings: func(s *job.Settings) {
			s.Task = "boolq"
			s.Data = ""
			s.BatchSize = workers
			s.Shots = workers
			s.Epochs = skipped + measured
		},
		ComputeTime: func(string, []model.Pair) time.Duration { return compute },
	}

	synctest.Test(t, func(t *testing.T) {
		w := newWorld(plan, options, t.TempDir())
		var err error
		w.dim, w.model, err = embedded()
		require.NoError(t, err)
		hosts := append(plan.coordinators(), plan.workers()...)
		w.net.createLinks(hosts)

		for _, host := range hosts {
			w.net.changeLinks(host, "", true, func(l *link) {
				l.base = rtt / 2
				l.jitter = time.Microsecond
			})
		}

		w.runScript()
		require.Empty(t, w.report.Violations)
		require.Len(t, w.report.References, 1)

		for _, result := range w.report.References {
			mean = seconds(result.Steps[skipped:]) / measured
		}
	})

	return mean
}

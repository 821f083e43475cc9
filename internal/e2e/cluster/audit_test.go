package cluster

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/worker"
)

// withAudit has a share of the micro-batches audited.
func withAudit(share float64) func(*coordinator.Config) {
	return func(c *coordinator.Config) { c.Audit = share }
}

// A wrong gradient enters every worker's sum, so the states agree and only an audit can detect it.
func TestAuditDetectsWrongGradient(t *testing.T) {
	testutil.Extended(t)
	s := settings()
	prompt, job := reference(t, s)
	always := func(_ []float32, _ []model.Pair, _ *model.Result, grad []float32) { grad[0]++ }
	for name, c := range map[string]struct {
		share float64
		good  int
		alter alteration
	}{
		"gradient, all audited":     {1, 2, always},
		"gradient, a third audited": {0.34, 2, always},
		"among four workers":        {1, 3, always},
		"the last bit": {1, 2, func(_ []float32, _ []model.Pair, _ *model.Result, grad []float32) {
			grad[3] = math.Nextafter32(grad[3], 2*grad[3])
		}},
		"loss only": {1, 2, func(_ []float32, _ []model.Pair, res *model.Result, _ []float32) {
			res.Loss *= 1.5
		}},
		"once only, in some example": {1, 2, once(always)},
	} {
		t.Run(name, func(t *testing.T) {
			s := s
			if c.share < 1 {
				s.Epochs = 8
			}

			k := startCoordinatorWith(t, s, c.good+1, t.TempDir(), "", withAudit(c.share))
			notices := make(chan string, 1)
			go func() {
				all, err := k.watch(&coordpb.WatchJob{}, nil)
				text := fmt.Sprint(err)
				for _, e := range all.Events {
					if e.Worker == "bad" {
						text += " " + e.Kind
					}
				}
				notices <- text
			}()

			for i := range c.good {
				k.startWorker([]string{"x", "y", "z"}[i], nil)
			}

			_, bad := k.startWorker("bad", alteringResults(c.alter))
			k.finish()
			if c.share == 1 { // Otherwise, unaudited results may have been committed.
				k.mustEqual(prompt, job)
			}

			mustFail(t, "the bad worker", <-bad, "worker bad (", "this machine computes differently", "micro-batch ")
			text := <-notices // on a slow machine it may leave and join between the two
			_, after, _ := strings.Cut(text, " disputed")
			assert.Containsf(t, after, " evicted",
				"the watcher received %q for the bad worker, want a dispute and an eviction", text)
		})
	}
}

// lyingEvaluation is a backbone whose evaluations a test alters.
type lyingEvaluation struct {
	worker.Backbone
	alter func(outputs [][]int32, res *model.Result)
}

func (b *lyingEvaluation) Evaluate(w adapter.Weights, pairs []model.Pair, maxNew int) (
	[][]int32, model.Result, error,
) {
	outputs, res, err := b.Backbone.Evaluate(w, pairs, maxNew)
	if err == nil {
		b.alter(outputs, &res)
	}
	return outputs, res, err
}

// A worker that falsifies evaluations is evicted, by an audit if its outputs are plausible and by
// validation otherwise. The best prompt matches the reference run.
func TestFalseEvaluationIsDetected(t *testing.T) {
	testutil.Extended(t)
	s := settings()
	s.EvalEvery = 2
	s.EvalFirst = true
	s.Epochs = 1

	prompt, job := reference(t, s)
	for name, c := range map[string]struct {
		audit float64
		alter func(outputs [][]int32, res *model.Result)
		want  string // A substring of the expected error.
	}{
		"audited": {1, func(outputs [][]int32, res *model.Result) {
			res.Losses[0] = res.Losses[0] / 2
			outputs[len(outputs)-1] = []int32{7}
		}, "evaluation chunk "},
		"not audited": {0, func(_ [][]int32, res *model.Result) { res.Losses[0] = math.NaN() }, "want a finite"},
	} {
		t.Run(name, func(t *testing.T) {
			k := startCoordinatorWith(t, s, 3, t.TempDir(), "", withAudit(c.audit))
			// The other workers respond after the bad worker, which is queried first because it is
			// rank 0.
			lied := make(chan struct{})
			tellLie := sync.OnceFunc(func() { close(lied) })
			honest := withBackbone(func(b worker.Backbone) worker.Backbone {
				return &lyingEvaluation{b, func([][]int32, *model.Result) { <-lied }}
			})

			k.startWorker("x", honest)
			k.startWorker("y", honest)
			_, bad := k.startWorker("bad", withBackbone(func(b worker.Backbone) worker.Backbone {
				return &lyingEvaluation{b, func(outputs [][]int32, res *model.Result) {
					c.alter(outputs, res)
					tellLie()
				}}
			}))

			k.finish()
			k.mustEqual(prompt, job)
			got := readJob(t, k.out)
			assert.Equal(t, job.AdapterStep, got.AdapterStep)
			assert.Equal(t, job.BestScore, got.BestScore)

			mustFail(t, "the bad worker", <-bad, "worker bad (", c.want)
		})
	}
}

// once alters the fifth result only.
func once(alter alteration) alteration {
	var calls atomic.Int64
	return func(prompt []float32, pairs []model.Pair, res *model.Result, grad []float32) {
		if calls.Add(1) == 5 {
			alter(prompt, pairs, res, grad)
		}
	}
}

func TestAuditTieStopsJob(t *testing.T) {
	c := startCoordinatorWith(t, settings(), 2, t.TempDir(), "", withAudit(1))
	_, good := c.startWorker("good", nil)
	_, bad := c.startWorker("bad", alteringResults(
		func(_ []float32, _ []model.Pair, _ *model.Result, grad []float32) { grad[1]++ }))
	o := <-c.result
	mustFail(t, "the coordinator", o.err,
		"worker good (", "worker bad (", "no other worker is available to break the tie", "micro-batch ")
	var failed *coordinator.FailedError
	assert.NotErrorAs(t, o.err, &failed, "the job failed permanently, although its data may be valid")

	for name, ended := range map[string]<-chan error{"good": good, "bad": bad} {
		mustFail(t, name, <-ended, "no other worker is available to break the tie")
	}
}

// An audit changes nothing if all workers compute correctly.
func TestAuditPreservesResult(t *testing.T) {
	s := settings()
	prompt, job := reference(t, s)
	for _, n := range []int{1, 2, 5} { // there are four micro-batches
		c := startCoordinatorWith(t, s, n, t.TempDir(), "", withAudit(0.7))
		c.startWorkers(n, nil)
		c.finish()
		c.mustEqual(prompt, job)
	}
}

// A single worker's claim that an example cannot be computed does not end the job.
func TestUnconfirmedFailureEvictsWorker(t *testing.T) {
	s := settings()
	prompt, job := reference(t, s)
	c := startCoordinator(t, s, 3, t.TempDir(), "")
	c.startWorker("x", nil)
	c.startWorker("y", nil)
	_, bad := c.startWorker("bad", alteringResults(
		func(_ []float32, _ []model.Pair, _ *model.Result, grad []float32) { grad[0] = float32(math.NaN()) }))
	c.finish()
	c.mustEqual(prompt, job)
	mustFail(t, "the bad worker", <-bad,
		"worker bad (", "says that it cannot be computed", "this machine computes differently")
}

// With more workers than micro-batches, some are spares.
func TestWorkersWithoutWork(t *testing.T) {
	s := settings()
	s.MicroBatch = 2
	prompt, job := reference(t, s)
	c := startCoordinator(t, s, 5, t.TempDir(), "")
	c.startWorkers(5, nil)
	c.finish()
	c.mustEqual(prompt, job)

	warnings := 0
	for len(c.logged) > 0 {
		m := <-c.logged
		if strings.Contains(m, "some are spares") && strings.Contains(m, "raise the batch size to 10") {
			warnings++
		}
	}
	assert.Equalf(t, 1, warnings, "got %d warnings about idle workers", warnings)
}

// A worker that hangs but still sends heartbeats is suspended. The others take over without
// repeating work, and it rejoins when it responds.
func TestStuckWorkerIsSuspended(t *testing.T) {
	testutil.Extended(t)
	s := settings()
	s.Epochs = 10
	prompt, job := reference(t, s)
	var stuck atomic.Bool
	hangs := make(chan struct{})
	release := make(chan struct{})
	type call struct {
		prompt float32
		source string
	}

	seen := make(chan call, 4096)
	note := alteringResults(func(prompt []float32, pairs []model.Pair, _ *model.Result, _ []float32) {
		for _, p := range pairs {
			seen <- call{prompt[0], string(bytesOf(p.Source))}
		}
	})

	calls := 0
	c := startCoordinator(t, s, 3, t.TempDir(), "")
	stopX, _ := c.startWorker("x", note)
	stopY, _ := c.startWorker("y", note)

	var inFlight float32 // identifies the prompt of the step in which the worker hangs
	c.startWorker("stuck", alteringResults(func(prompt []float32, _ []model.Pair, _ *model.Result, _ []float32) {
		calls++
		// The leader makes no member a spare before the fourth step.
		if calls == 3 && stuck.CompareAndSwap(false, true) {
			inFlight = prompt[0]
			close(hangs)
			<-release
		}
	}))

	<-hangs
	c.awaitLog("straggler suspended")
	c.awaitStep(15)

	// Whether a third worker speeds up the job depends on the machine's load, so make it the only one.
	stopX()
	stopY()
	close(release)
	c.awaitLog("worker resumed")
	c.awaitLog("generation started")
	c.finish()
	c.mustEqual(prompt, job)
	c.wg.Wait() // The stopped workers may still be in a pass.
	close(seen)

	times := map[call]int{}
	for x := range seen {
		// In other steps, an idle worker may duplicate work to measure its speed.
		times[x]++
		if times[x] > 1 {
			assert.NotEqual(t, inFlight, x.prompt, "an example of the step in flight is computed twice")
		}
	}

	assert.NotEmpty(t, times, "the other workers computed nothing")
}

// bytesOf encodes token ids, which have 16 bits here.
func bytesOf(ids []int32) (b []byte) {
	for _, id := range ids {
		b = append(b, byte(id), byte(id>>8))
	}
	return b
}

// blockingEvaluation is a backbone whose evaluations wait until release is closed.
type blockingEvaluation struct {
	worker.Backbone
	release chan struct{}
}

func (b *blockingEvaluation) Evaluate(
	w adapter.Weights, pairs []model.Pair, maxNew int,
) ([][]int32, model.Result, error) {
	<-b.release
	return b.Backbone.Evaluate(w, pairs, maxNew)
}

// A worker that hangs in an evaluation delays neither the evaluation nor the step after it.
func TestWorkerStuckInEvaluationIsSuspended(t *testing.T) {
	testutil.Extended(t)
	s := settings()
	s.EvalEvery = 100
	s.EvalFirst = true
	s.Epochs = 1
	prompt, job := reference(t, s)
	release := make(chan struct{})
	c := startCoordinator(t, s, 2, t.TempDir(), "")
	c.startWorker("x", nil)
	c.startWorker("stuck", withBackbone(func(b worker.Backbone) worker.Backbone {
		return &blockingEvaluation{b, release}
	}))

	c.awaitLog("evaluation chunk is late; also assigning it to another worker")
	c.awaitLog("straggler suspended")
	c.awaitStep(2)
	close(release)
	c.finish()
	c.mustEqual(prompt, job)
}

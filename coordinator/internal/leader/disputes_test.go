package leader

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
)

// A worker whose report differs from the other two is evicted, and nothing is committed.
func TestMinorityIsEvicted(t *testing.T) {
	for name, lie := range map[string]func(r *coordpb.Report){
		"state":         func(r *coordpb.Report) { r.StateDigest = make([]byte, len(ids.Digest{})) },
		"loss":          func(r *coordpb.Report) { r.LossSum = math.Nextafter(r.LossSum, 2) },
		"tokens":        func(r *coordpb.Report) { r.Tokens++ },
		"learning rate": func(r *coordpb.Report) { r.LearningRate = 1e300 },
		"gradient norm": func(r *coordpb.Report) { r.GradNorm = -1 },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 3)
			f.leader.cfg.MinNodes = 2
			faulty := f.leader.run.gen.step(f.step).uploader.worker // its values would go into the log

			// The second attempt shows that all have applied the same sum.
			for range 2 {
				f.attemptStep(func(w *tracker.Worker, r *coordpb.Report) {
					if w == faulty {
						lie(r)
					}
				})
			}

			require.Len(t, f.ended, 1)
			require.ErrorContains(t, f.ended[0], "worker "+faulty.ID+" (")
			assert.ErrorContains(t, f.ended[0], "2 of 3 workers")
			assert.Zero(t, f.leader.committedStep())
			assert.Zero(t, f.leader.inFlight)
			assert.NoError(t, f.leader.failed)
		})
	}
}

// Fatal failure reports count only from workers that were assigned the micro-batch.
func TestUnassignedClaimsAreRejected(t *testing.T) {
	const workers = 3
	f := newFleet(t, workers)
	claim := func(w *tracker.Worker, step ids.Step, micro int, generation uint64) {
		f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Failure{Failure: &coordpb.Failure{
			Generation: generation,
			Step:       int64(step),
			Error:      "not finite",
			Fatal:      true,
			MicroBatch: int32(micro) + 1,
		}}})
	}

	generation := f.leader.run.gen.number
	for i := workers; i < workers+2; i++ { // This worker connects but never becomes ready.
		f.connect(i, &coordpb.Ready{JobId: "another job", Engine: "e", Numerics: "n"})
		claim(f.sessions[i], f.step+100, 0, 1<<40)
		claim(f.sessions[i], f.step, 0, uint64(generation))
	}

	// A member may report only on its own shard.
	w := f.sessions[0]
	others := f.leader.run.gen.step(f.step).ranks[1].assigned[0]
	claim(w, f.step, others, uint64(generation))
	claim(w, f.step, math.MaxInt32-1, uint64(generation))
	require.NotNil(t, f.leader.run.gen)
	assert.Equal(t, generation, f.leader.run.gen.number)
	assert.Empty(t, f.leader.run.disputes)
	require.NoError(t, f.leader.failed)
	assert.False(t, f.leader.run.failing)

	for _, err := range f.ended {
		assert.ErrorContains(t, err, "which it was not asked for")
	}
	assert.Lenf(t, f.ended, 6, "%d claims ended their sessions", len(f.ended))
}

// A worker with two incorrect micro-batches is evicted even if they are detected in different
// rounds. Contributions are cached, so the disputes must be resolved concurrently.
func TestTwoDisputesAtOnce(t *testing.T) {
	const workers = 4
	j := fleetJob(t, workers)
	f := emptyFleet(t, j, fleetNode(t, j), workers)
	f.leader.cfg.Audit = 1
	f.leader.cfg.MinNodes = 2
	for i := range workers {
		f.connect(i, f.ready("n"))
	}

	faulty := f.sessions[workers-1]
	for round := range 8 {
		f.react() // the generation is in the log
		for _, w := range f.sessions {
			p := f.nextPlan(w)
			pending := slices.Concat(p.Shard, p.Audit)
			f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Progress{Progress: &coordpb.Progress{
				Generation: p.Generation,
				Step:       p.Step,
				Done:       int32(len(pending)),
			}}})

			r := f.report(p)
			for i, mb := range pending {
				// The worker corrupts one micro-batch in the first round, and more in later rounds.
				wrong := w == faulty && (round > 0 || mb == slices.MaxFunc(pending, compareIndexes))
				digest := ids.Sum(fmt.Append(nil, mb.Index, wrong))
				r.Contributions[i].Digest = digest[:]
			}

			f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Report{Report: r}})
		}

		if len(f.ended) > 0 {
			break
		}
		f.leader.run.recovery.notBefore = time.Time{}
		f.leader.react(Event{tick: true})
	}

	require.Len(t, f.ended, 1)
	require.ErrorContains(t, f.ended[0], "worker "+faulty.ID+" (")

	// The remaining workers repeat the step.
	f.leader.run.recovery.notBefore = time.Time{}
	f.leader.react(Event{tick: true})
	f.leader.react(Event{proposal: <-f.proposal})
	for _, w := range f.sessions {
		if w == faulty {
			continue
		}
		p := f.nextPlan(w)
		assert.Equalf(t, f.step, ids.Step(p.Step), "%s gets the plan of step %d", w, p.Step)
	}
}

// nextPlan is the next plan of the present generation that is sent to a worker.
func (f *fleet) nextPlan(w *tracker.Worker) *coordpb.Plan {
	for {
		if p := (<-w.Outbox).GetPlan(); p != nil && p.Generation == uint64(f.leader.run.gen.number) {
			return p
		}
	}
}

func compareIndexes(a, b *coordpb.MicroBatch) int { return cmp.Compare(a.Index, b.Index) }

// Strings from workers are truncated before they are logged or forwarded.
func TestWorkersTextIsBounded(t *testing.T) {
	f := newFleet(t, 2)
	long := strings.Repeat("A\n", 1<<20)
	f.send(f.sessions[0], &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Ready{Ready: &coordpb.Ready{
		JobId:    f.leader.run.jobID,
		Engine:   long,
		Numerics: long,
	}}})
	require.Len(t, f.ended, 1)
	assert.LessOrEqual(t, len(f.ended[0].Error()), 1000)

	m := &coordpb.Failure{Generation: uint64(f.leader.run.gen.number), Step: int64(f.step), Error: long}
	f.send(f.sessions[1], &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Failure{Failure: m}})
	assert.LessOrEqual(t, len(m.Error), 5000)
}

package leader

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/jobtest"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/coordinator/job"
)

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
		f.greet(i)
		claim(f.sessions[i], f.step+100, 0, 1<<40)
		claim(f.sessions[i], f.step, 0, uint64(generation))
	}

	// A member may report only on its own shard.
	w := f.sessions[0]
	others := f.leader.run.gen.step(f.step).ranks[1].shard[0]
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

// claimFailure makes a member report that a micro-batch of the next step cannot be computed.
func (f *fleet) claimFailure(w *tracker.Worker, micro int) {
	m := &coordpb.Failure{
		Generation: uint64(f.leader.run.gen.number),
		Step:       int64(f.step),
		Error:      "not finite",
		Fatal:      true,
		MicroBatch: int32(micro) + 1,
	}
	f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Failure{Failure: m}})
}

// ownerOf returns the member that is to compute a micro-batch of the next step.
func (f *fleet) ownerOf(micro int) *tracker.Worker {
	ranks := f.leader.run.gen.step(f.step).ranks
	return ranks[slices.IndexFunc(ranks, func(r *rankProgress) bool { return slices.Contains(r.shard, micro) })].worker
}

func TestConfirmedClaimFailsJob(t *testing.T) {
	f := newFleet(t, 2)
	claimant := f.ownerOf(0)
	f.claimFailure(claimant, 0)
	require.False(t, f.leader.run.failing)

	f.ensureGeneration()
	require.NotSame(t, claimant, f.ownerOf(0))
	f.claimFailure(f.ownerOf(0), 0)
	assert.True(t, f.leader.run.failing)
	assert.Empty(t, f.ended)
}

func TestRefutedClaimEvictsClaimant(t *testing.T) {
	for name, test := range map[string]struct{ minNodes, proposals int }{
		"the others compute the step alone":            {1, 1},
		"the claimant has contributed to the step too": {2, 0},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 2)
			f.leader.cfg.MinNodes = test.minNodes
			claimant := f.ownerOf(0)
			f.claimFailure(claimant, 0)
			f.attemptStep(func(*tracker.Worker, *coordpb.Report) {})

			require.Len(t, f.ended, 1)
			assert.ErrorContains(t, f.ended[0], claimant.String()+" says that it cannot be computed")
			assert.Equal(t, test.proposals, f.leader.inFlight)
			assert.False(t, f.leader.run.failing)
			assert.Empty(t, f.leader.run.disputes)
		})
	}
}

func TestClaimStandsWithoutAnotherWorker(t *testing.T) {
	f := newFleet(t, 1)
	f.claimFailure(f.sessions[0], 0)
	require.False(t, f.leader.run.failing, "the leader did not wait for another worker")
	require.NotNil(t, f.leader.run.tie)

	f.leader.run.tie.resolve()
	assert.True(t, f.leader.run.failing)
}

// newEvaluatingFleet returns a fleet whose members each hold two chunks of the first evaluation.
func newEvaluatingFleet(t *testing.T, workers int) *fleet {
	t.Helper()
	return newFleetWithExamples(t, workers, workers*evalAhead*evalChunkSize)
}

// newFleetWithExamples returns a fleet that has begun to evaluate that many examples.
func newFleetWithExamples(t *testing.T, workers, examples int) *fleet {
	t.Helper()
	const row = `{"premise":"words","hypothesis":"words","label":"entailment","idx":%d}`
	rows := make([]string, examples)
	for i := range rows {
		rows[i] = fmt.Sprintf(row, i)
	}
	data := jobtest.RTE(t, rows...)
	require.NoError(t, os.Link(filepath.Join(data, "RTE", "train.jsonl"), filepath.Join(data, "RTE", "val.jsonl")))

	j := jobtest.Load(t, func(s *job.Settings) {
		s.Data = data
		s.BatchSize = workers
		s.MicroBatch = 1
		s.EvalEvery = 1
		s.EvalFirst = true
		s.EvalUntuned = false
	})
	f := startFleet(t, j, fleetNode(t, j), workers)
	f.leader.react(Event{}) // The examples are prepared now.
	require.NotNil(t, f.leader.run.eval)
	return f
}

// failEvaluation makes a worker report that its chunks in a generation cannot be computed.
func (f *fleet) failEvaluation(w *tracker.Worker, generation ids.Generation) {
	m := &coordpb.Failure{Generation: uint64(generation), Error: "not finite", Fatal: true, InEvaluation: true}
	f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Failure{Failure: m}})
}

// answerChunk makes a worker return valid outputs for its next chunk, and returns that chunk.
func (f *fleet) answerChunk(w *tracker.Worker) int {
	m := (<-w.Outbox).GetEvaluate()
	for m == nil || !f.leader.run.isCurrent(m.Generation) {
		m = (<-w.Outbox).GetEvaluate()
	}

	r := &coordpb.EvaluationReport{Generation: m.Generation, Step: m.Step, Chunk: m.Chunk}
	for _, example := range m.Examples {
		answer := example.Target[:len(example.Target)-1] // An output lacks the end-of-sequence token.
		r.Outputs = append(r.Outputs, &coordpb.Output{Tokens: answer, LossTokens: int64(len(example.Target))})
	}
	f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Evaluation{Evaluation: r}})
	return int(m.Chunk)
}

func TestConfirmedFailureOfEvaluationFailsJob(t *testing.T) {
	f := newEvaluatingFleet(t, 2)
	claimant, judge := f.sessions[0], f.sessions[1]
	first := f.leader.run.gen.number
	f.failEvaluation(claimant, first)
	f.failEvaluation(judge, first)
	require.False(t, f.leader.run.failing, "a report from a generation that has ended has counted")

	f.ensureGeneration()
	f.failEvaluation(judge, f.leader.run.gen.number)
	assert.True(t, f.leader.run.failing)
	assert.Empty(t, f.ended)
}

func TestRefutedFailureOfEvaluationEvictsClaimant(t *testing.T) {
	for name, minNodes := range map[string]int{"the claimant is a spare": 1, "the claimant is a member": 2} {
		t.Run(name, func(t *testing.T) {
			f := newEvaluatingFleet(t, 2)
			f.leader.cfg.MinNodes = minNodes
			claimant, judge := f.sessions[0], f.sessions[1]
			e := f.leader.run.eval
			require.Equal(t, []int{0, 2}, e.awaitedFrom(claimant))
			f.failEvaluation(claimant, f.leader.run.gen.number)
			f.ensureGeneration()
			require.Empty(t, e.awaitedFrom(claimant))

			for chunk := range 3 {
				require.Empty(t, f.ended, "the claimant is evicted before its chunks are computed")
				require.Equal(t, chunk, f.answerChunk(judge))
			}
			require.Len(t, f.ended, 1)
			assert.ErrorContains(t, f.ended[0], "the evaluation of step 0: "+claimant.String()+" says that it cannot")
			assert.Nil(t, e.dispute)
			assert.Equal(t, 1, e.missing, "the claim is refuted before the evaluation ends")
			assert.False(t, f.leader.run.failing)
		})
	}
}

func TestFailureOfEvaluationStandsWithoutAnotherWorker(t *testing.T) {
	f := newEvaluatingFleet(t, 1)
	f.failEvaluation(f.sessions[0], f.leader.run.gen.number)
	require.False(t, f.leader.run.failing, "the leader did not wait for another worker")
	require.NotNil(t, f.leader.run.tie)

	f.leader.run.tie.resolve()
	assert.True(t, f.leader.run.failing)
}

func TestFailureOfEvaluationIsNoClaimWithoutAChunk(t *testing.T) {
	f := newEvaluatingFleet(t, 2)
	w := f.sessions[0]
	for range evalAhead {
		f.answerChunk(w)
	}
	f.failEvaluation(w, f.leader.run.gen.number)

	assert.Nil(t, f.leader.run.eval.dispute)
	assert.Nil(t, f.leader.run.gen, "the worker has left the generation")
}

func TestRenamedClaimantGivesNoSecondOpinion(t *testing.T) {
	session := func(id, key string) *tracker.Worker {
		w := tracker.NewWorker(&coordpb.Hello{WorkerId: "w"}, nil)
		w.ID = id
		w.Key = key
		return w
	}

	d := &dispute{claimant: session("w", "faulty")}
	assert.False(t, d.canJudge(session("w~faulty", "faulty")))
	assert.True(t, d.canJudge(session("w", "newcomer")))
}

// nextPlan is the next plan of the present generation that is sent to a worker.
func (f *fleet) nextPlan(w *tracker.Worker) *coordpb.Plan {
	for {
		if p := (<-w.Outbox).GetPlan(); p != nil && p.Generation == uint64(f.leader.run.gen.number) {
			return p
		}
	}
}

// Strings from workers are truncated before they are logged or forwarded.
func TestWorkersTextIsBounded(t *testing.T) {
	f := newFleet(t, 2)
	long := strings.Repeat("A\n", 1<<20)
	f.send(f.sessions[0], &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Ready{Ready: &coordpb.Ready{
		Engine:   long,
		Numerics: long,
	}}})
	require.Len(t, f.ended, 1)
	assert.LessOrEqual(t, len(f.ended[0].Error()), 1000)

	m := &coordpb.Failure{Generation: uint64(f.leader.run.gen.number), Step: int64(f.step), Error: long}
	f.send(f.sessions[1], &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Failure{Failure: m}})
	assert.LessOrEqual(t, len(m.Error), 5000)
}

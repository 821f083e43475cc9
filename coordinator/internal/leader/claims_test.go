package leader

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fixture"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/coordinator/job"
)

// claimFailure makes a worker report that it cannot compute its work of a step in a generation.
func (f *fleet) claimFailure(w *tracker.Worker, generation ids.Generation, step ids.Step) {
	m := &coordpb.Failure{Generation: uint64(generation), Step: int64(step), Error: "example 7: NaN", Fatal: true}
	f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Failure{Failure: m}})
}

// failure returns the reason for which the job has failed, once the proposals are applied.
func (f *fleet) failure() string {
	for f.awaitsProposal() {
		f.react()
	}
	failure := f.leader.node.Status().Failure
	require.NotNil(f.t, failure, "the job has not failed")
	return failure.Reason
}

// claimFleets has a fleet for each kind of work, whose members are busy with it.
var claimFleets = map[string]func(t *testing.T, workers int) *fleet{
	"a step":        func(t *testing.T, workers int) *fleet { return newFleet(t, workers) },
	"an evaluation": newEvaluatingFleet,
}

func TestClaimsNeedAMemberAndItsWork(t *testing.T) {
	f := newFleet(t, 2)
	generation := f.leader.run.gen.number
	f.greet(2) // It never becomes ready.
	f.claimFailure(f.sessions[2], generation, f.step)
	f.claimFailure(f.sessions[0], 1<<40, f.step)
	require.NotNil(t, f.leader.run.gen)

	f.claimFailure(f.sessions[0], generation, f.step+100)
	assert.Nil(t, f.leader.run.gen, "the worker has left the generation")
	assert.Nil(t, f.leader.run.claim)
}

func TestSecondFailureFailsJob(t *testing.T) {
	for name, newFleet := range claimFleets {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 2)
			claimant, other := f.sessions[0], f.sessions[1]
			first := f.leader.run.gen.number
			f.claimFailure(claimant, first, f.step)
			f.claimFailure(other, first, f.step)
			require.False(t, f.leader.run.failing, "a failure in the same generation has counted")

			f.ensureGeneration()
			require.Equal(t, []string{other.ID}, namesOf(f.leader.run.gen.ranks))
			f.claimFailure(claimant, f.leader.run.gen.number, f.step)
			require.False(t, f.leader.run.failing, "the claimant has confirmed its own claim")

			// Raft may apply the failure before the leader has finished with the claim.
			f.leader.submit = func(e *fsmpb.Entry) replica.Proposal {
				p := f.leader.node.Propose(e)
				require.NoError(t, p.Wait())
				return p
			}
			f.claimFailure(other, f.leader.run.gen.number, f.step)
			assert.True(t, f.leader.done)
			assert.Equal(t, "example 7: NaN", f.failure())
			assert.Empty(t, f.ended)
		})
	}
}

// One worker's wrong sum can make all members fail, while the leader waits to form the next group.
func TestClaimsOfOneGenerationCountOnce(t *testing.T) {
	f := newFleet(t, 3)
	generation := f.leader.run.gen.number
	lost := &coordpb.Failure{Generation: uint64(generation), Step: int64(f.step), PeerId: f.sessions[0].ID}
	f.send(f.sessions[2], &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Failure{Failure: lost}})
	f.leader.run.recovery.notBefore = time.Now().Add(time.Hour)

	f.claimFailure(f.sessions[0], generation, f.step)
	f.claimFailure(f.sessions[1], generation, f.step)
	require.NotNil(t, f.leader.run.claim, "a claim that a neighbor's report has overtaken is lost")
	assert.Same(t, f.sessions[0], f.leader.run.claim.claimant)
	assert.False(t, f.leader.run.failing)
}

func TestSuccessfulStepEvictsClaimant(t *testing.T) {
	for name, test := range map[string]struct{ minNodes, proposals int }{
		"enough workers remain": {1, 1},
		"too few remain":        {2, 0},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 2)
			f.leader.cfg.MinNodes = test.minNodes
			claimant := f.sessions[0]
			f.claimFailure(claimant, f.leader.run.gen.number, f.step)
			f.attemptStep(func(*tracker.Worker, *coordpb.Report) {})

			require.Len(t, f.ended, 1)
			assert.ErrorContains(t, f.ended[0], claimant.String()+" failed at step 1, but other workers did not")
			assert.Equal(t, test.proposals, f.leader.inFlight)
			assert.False(t, f.leader.run.failing)
			assert.Nil(t, f.leader.run.claim)
		})
	}
}

// Workers run ahead, so the repeat may begin before the step that has failed.
func TestEarlierStepEvictsNoClaimant(t *testing.T) {
	f := newFleet(t, 2)
	f.claimFailure(f.sessions[0], f.leader.run.gen.number, f.step+1)
	f.attemptStep(func(*tracker.Worker, *coordpb.Report) {})
	require.Empty(t, f.ended)

	f.attemptStep(func(*tracker.Worker, *coordpb.Report) {})
	assert.Len(t, f.ended, 1)
}

func TestSuccessfulEvaluationEvictsClaimant(t *testing.T) {
	f := newEvaluatingFleet(t, 2)
	f.leader.cfg.MinNodes = 1
	claimant, other := f.sessions[0], f.sessions[1]
	f.claimFailure(claimant, f.leader.run.gen.number, f.step)
	f.ensureGeneration()
	for range f.leader.run.eval.chunks {
		require.Empty(t, f.ended, "the claimant is evicted before the evaluation has succeeded")
		f.answerChunk(other)
	}

	f.deliver(Event{proposal: <-f.proposal})
	require.Len(t, f.ended, 1)
	assert.ErrorContains(t, f.ended[0], claimant.String()+" failed at step 0, but other workers did not")
	assert.False(t, f.leader.run.failing)
}

func TestClaimStandsWithoutAnotherWorker(t *testing.T) {
	for name, newFleet := range claimFleets {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 1)
			f.claimFailure(f.sessions[0], f.leader.run.gen.number, f.step)
			assert.Contains(t, f.leader.waitReason(), "waiting for another worker to repeat")
			waitAfter(t, f.leader.run.limitClaim, claimTimeout)
			require.False(t, f.leader.run.failing, "the leader did not wait for another worker")

			f.leader.run.limitClaim()
			assert.Equal(t, "example 7: NaN", f.failure())
		})
	}
}

// A job can start with its first worker, while the others download the model for minutes.
func TestClaimWaitsForALoadingWorker(t *testing.T) {
	for name, newFleet := range claimFleets {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 1)
			loading := f.greet(1)
			f.claimFailure(f.sessions[0], f.leader.run.gen.number, f.step)
			waitAfter(t, f.leader.run.limitClaim, claimTimeout)
			f.leader.run.limitClaim()
			require.False(t, f.leader.run.failing, "one worker has failed the job")

			f.deliver(Event{Worker: loading})
			f.leader.run.limitClaim()
			assert.Equal(t, "example 7: NaN", f.failure())
		})
	}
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
	data := fixture.RTE(t, rows...)
	require.NoError(t, os.Link(filepath.Join(data, "RTE", "train.jsonl"), filepath.Join(data, "RTE", "val.jsonl")))

	j := fixture.Load(t, func(s *job.Settings) {
		s.Data = data
		s.BatchSize = workers
		s.MicroBatch = 1
		s.EvalEvery = 1
		s.EvalFirst = true
		s.EvalUntuned = false
	})
	f := startFleet(t, j, fleetNode(t, j), workers)
	f.deliver(Event{}) // The examples are prepared now.
	require.NotNil(t, f.leader.run.eval)
	return f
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

func TestRenamedClaimantIsRecognized(t *testing.T) {
	session := func(id, key string) *tracker.Worker {
		w := tracker.NewWorker(&coordpb.Hello{WorkerId: "w"}, nil)
		w.ID = id
		w.Key = key
		return w
	}

	c := &claim{claimant: session("w", "faulty")}
	assert.True(t, c.isClaimant(session("w~faulty", "faulty")))
	assert.False(t, c.isClaimant(session("w", "newcomer")))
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

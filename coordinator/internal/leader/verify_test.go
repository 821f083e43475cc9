package leader

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/checksum"
)

// addSums completes a report with the checksums of contributions that are all zero, if the plan
// asks for them.
func addSums(p *coordpb.Plan, r *coordpb.Report) {
	if p.ChecksumSeed == nil {
		return
	}

	zero := checksum.Sum{}.Bytes()
	r.Sums = &coordpb.Sums{Digest: make([]byte, len(ids.Digest{})), Total: zero, Control: zero}
	for _, mb := range slices.Concat(p.Shard, p.Audit) {
		c := &coordpb.Contribution{MicroBatch: mb.Index, Digest: make([]byte, len(ids.Digest{})), Checksum: zero}
		r.Contributions = append(r.Contributions, c)
	}
}

// attemptStep makes every member report the next step, after change has seen its report. It first
// starts a generation if there is none.
func (f *fleet) attemptStep(change func(*tracker.Worker, *coordpb.Report)) {
	if f.leader.run.gen == nil {
		f.leader.run.recovery.notBefore = time.Time{}
		f.leader.react(Event{})
		f.react()
	}

	for _, w := range f.leader.run.gen.ranks {
		r := f.report(f.nextPlan(w))
		change(w, r)
		f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Report{Report: r}})
	}
}

// A worker whose state differs because a peer has sent it a wrong sum is not evicted. If that keeps
// happening, the job is blocked with a reason that names both, and nothing is committed.
func TestWrongSumsBlockJob(t *testing.T) {
	for _, queue := range []bool{false, true} {
		f := newFleet(t, 3)
		f.leader.cfg.Policy.StopsOnFailure = !queue
		id := f.leader.run.jobID
		victim := f.sessions[1]
		receiveWrongSum := func(w *tracker.Worker, r *coordpb.Report) {
			if w != victim {
				return
			}
			r.StateDigest = make([]byte, len(ids.Digest{}))
			if r.Sums != nil {
				zero := r.Sums.Total
				r.Sums.Total = checksum.Sum{1}.Bytes()
				r.Sums.Flows = []*coordpb.Flow{
					{Peer: 0, ReduceSent: zero, ReduceReceived: zero, GatherSent: zero, GatherReceived: r.Sums.Total},
				}
			}
		}

		for range 1 + maxWrongSums {
			require.NoError(t, f.leader.failed)
			f.attemptStep(receiveWrongSum)
		}

		reason := f.leader.failed
		if queue {
			f.leader.react(Event{tick: true})
			reason = f.leader.blocked[id].reason
		}
		assert.ErrorContains(t, reason, victim.String()+" and "+f.sessions[0].String()+" disagree")
		assert.Empty(t, f.ended)
		assert.Zero(t, f.leader.committedStep())
		assert.False(t, f.leader.node.Status().Over)
	}
}

// An update that fails on every rank ends the job only if the sums were right.
func TestFailedUpdateIsVerified(t *testing.T) {
	f := newFleet(t, 2)
	for attempt := range 2 {
		require.False(t, f.leader.run.failing)
		if attempt > 0 {
			f.leader.react(Event{})
			f.react()
		}

		for _, w := range f.sessions {
			p := f.nextPlan(w)
			m := &coordpb.Failure{Generation: p.Generation, Step: p.Step, Fatal: true, Report: f.report(p)}
			f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Failure{Failure: m}})
		}
	}
	assert.True(t, f.leader.run.failing)
}

// A worker that runs ahead with a wrong sum may find that it cannot compute its next micro-batch.
func TestFailureFromUnverifiedStateIsNoClaim(t *testing.T) {
	f := newFleet(t, 3)
	w := f.sessions[0]
	f.sendReport(w, f.nextPlan(w))
	ahead := f.nextPlan(w)
	m := &coordpb.Failure{Generation: ahead.Generation, Step: ahead.Step, Fatal: true}
	m.MicroBatch = ahead.Shard[0].Index + 1
	f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Failure{Failure: m}})
	assert.Empty(t, f.leader.run.disputes)

	f.leader.run.recovery.notBefore = time.Time{}
	f.leader.react(Event{})
	f.react()
	assert.Equal(t, f.step, f.leader.run.gen.planned, "the step that failed runs ahead again")
}

func TestStepsWithoutAuditsHaveNoChecksums(t *testing.T) {
	f := newFleet(t, 2)
	p := f.nextPlan(f.sessions[0])
	assert.Empty(t, p.ChecksumSeed)
	assert.Empty(t, p.Compare)
}

// A batch is prepared in the background, so it can fail while earlier steps are being committed.
func TestJobFailsWithStepsInFlight(t *testing.T) {
	f := newFleet(t, 1)
	f.leader.cfg.Policy.StopsOnFailure = false
	w := f.sessions[0]
	f.sendReport(w, f.nextPlan(w)) // Step 1 is proposed.
	f.sendReport(w, f.nextPlan(w)) // Step 2 waits for the next entry.

	f.leader.run.fail("the batch is too large")
	for f.leader.inFlight > 0 {
		f.react()
	}

	status := f.leader.node.Status()
	require.NotNil(t, status.Failure)
	assert.Equal(t, "the batch is too large", status.Failure.Reason)
	assert.Equal(t, ids.Step(2), status.Step)
}

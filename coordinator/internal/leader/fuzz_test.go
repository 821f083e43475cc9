package leader

import (
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
)

// FuzzWorkerMessage checks that no message from one worker causes a panic or ends another session
// or the job. A generation or step of 1 is replaced by the current one, to pass the staleness
// check.
func FuzzWorkerMessage(f *testing.F) {
	for _, m := range seedMessages() {
		b, err := proto.Marshal(m)
		require.NoError(f, err)
		f.Add(b)
	}

	const workers = 3
	j := fleetJob(f, workers)
	n := fleetNode(f, j)
	f.Fuzz(func(t *testing.T, data []byte) {
		m := new(coordpb.WorkerMessage)
		if proto.Unmarshal(data, m) != nil {
			return // gRPC ends the stream
		}

		fleet := startFleet(t, j, n, workers)
		defer fleet.stop()

		// The rank that attaches the state has the most to send.
		hostile := fleet.leader.run.gen.step(fleet.step).uploader.worker
		plans := make([]*coordpb.Plan, workers)
		for rank, w := range fleet.sessions {
			plans[rank] = (<-w.Outbox).GetPlan()
		}

		// The hostile worker sends its message, a report even twice; the others report the step.
		fleet.makeCurrent(m)
		fleet.send(hostile, m)
		if m.GetReport() != nil && fleet.leader.workers.Has(hostile) {
			fleet.send(hostile, m)
		}

		for rank, w := range fleet.sessions {
			if w != hostile && fleet.leader.workers.Has(w) {
				fleet.sendReport(w, plans[rank])
			}
		}

		for fleet.awaitsProposal() {
			fleet.deliver(Event{proposal: <-fleet.proposal})
		}

		for rank, w := range fleet.sessions {
			if w != hostile {
				assert.Truef(t, fleet.leader.workers.Has(w),
					"the session of well-behaved worker %d ended after %v: %v", rank, m, fleet.ended)
			}
		}
		require.NoErrorf(t, fleet.leader.failed, "%v ended the job", m)
		require.NoErrorf(t, fleet.leader.deposed, "%v ended the job", m)
		assert.Falsef(t, fleet.leader.run.failing, "%v ended the job", m)
	})
}

// seedMessages are messages of every kind, with fields out of range one by one. "right" stands for
// the current state and its digest (see makeCurrent).
func seedMessages() []*coordpb.WorkerMessage {
	digest := make([]byte, 32)
	nan := math.NaN()
	report := func(change func(r *coordpb.Report)) *coordpb.WorkerMessage {
		r := &coordpb.Report{
			Generation:  1,
			Step:        1,
			StateDigest: []byte("right"),
			Tokens:      5,
			State:       []byte("right"),
		}
		change(r)
		return &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Report{Report: r}}
	}

	failure := func(step int64) *coordpb.WorkerMessage {
		return &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Failure{Failure: &coordpb.Failure{
			Generation: 1,
			Step:       step,
			Error:      "why",
			Fatal:      true,
		}}}
	}

	progress := func(done int32) *coordpb.WorkerMessage {
		return &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Progress{Progress: &coordpb.Progress{
			Generation: 1,
			Step:       1,
			Done:       done,
		}}}
	}

	return []*coordpb.WorkerMessage{
		{},
		{Body: &coordpb.WorkerMessage_Hello{Hello: &coordpb.Hello{WorkerId: "worker-00000"}}},
		{Body: &coordpb.WorkerMessage_Ready{Ready: &coordpb.Ready{ModelDigest: digest, Numerics: "x"}}},
		report(func(r *coordpb.Report) {
			r.StateDigest = digest
			r.Tokens = 1
			r.State = []byte("state")
		}),
		report(func(r *coordpb.Report) {
			r.StateDigest = nil
			r.Tokens = -1
			r.State = nil
			r.GradientCost = math.MaxInt64
			r.GradientNs = math.MinInt64
		}),
		report(func(r *coordpb.Report) { r.LossSum = nan }),
		report(func(r *coordpb.Report) { r.GradNorm = nan }),
		report(func(r *coordpb.Report) { r.LearningRate = math.Inf(1) }),
		report(func(r *coordpb.Report) { r.Tokens = 0 }),
		report(func(r *coordpb.Report) {
			r.Tokens = 1
			r.State = nil
		}),
		{Body: &coordpb.WorkerMessage_Evaluation{Evaluation: &coordpb.EvaluationReport{Generation: 1, Step: 1}}},
		failure(1 << 30),
		failure(1),
		failure(0),
		progress(-5),
		progress(math.MaxInt32),
		{Body: &coordpb.WorkerMessage_Suspended{Suspended: &coordpb.Suspended{
			Generation:   1,
			GradientCost: -1,
			GradientNs:   1,
		}}},
		{Body: &coordpb.WorkerMessage_Leave{Leave: &coordpb.Leave{}}},
	}
}

// makeCurrent puts the current generation, step and state where a message has 1, 1 and "right".
func (f *fleet) makeCurrent(m *coordpb.WorkerMessage) {
	digest := ids.SumState(f.state)
	if r := m.GetReport(); r != nil && string(r.StateDigest) == "right" {
		r.StateDigest = digest[:]
		if string(r.State) == "right" {
			r.State = f.state
		}
	}

	m.ProtoReflect().Range(func(_ protoreflect.FieldDescriptor, body protoreflect.Value) bool {
		fields := body.Message().Descriptor().Fields()
		if g := fields.ByName("generation"); g != nil && body.Message().Get(g).Uint() == 1 {
			body.Message().Set(g, protoreflect.ValueOfUint64(uint64(f.leader.run.gen.number)))
		}
		if w := fields.ByName("step"); w != nil && body.Message().Get(w).Int() == 1 {
			body.Message().Set(w, protoreflect.ValueOfInt64(int64(f.step)))
		}
		return true
	})
}

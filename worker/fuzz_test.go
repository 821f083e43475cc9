package worker

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/internal/net/dial"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/modeltest"
	"github.com/dptune/dpt/model/optim"
)

// scriptedStream is a session's stream whose other side sends the messages of a script, whatever it
// receives.
type scriptedStream struct {
	grpc.ClientStream
	session  *session
	lines    []*coordpb.CoordinatorMessage // These messages have not been sent yet.
	finished bool                          // a Finish was read
}

var errScriptOver = errors.New("the script is over")

// Header returns no metadata.
func (s *scriptedStream) Header() (metadata.MD, error) { return nil, nil }

// Recv returns the next scripted message, and ends the stream once the requested work is done.
func (s *scriptedStream) Recv() (*coordpb.CoordinatorMessage, error) {
	if len(s.lines) > 0 {
		m := s.lines[0]
		s.lines = s.lines[1:]
		s.finished = m.GetFinish() != nil
		return m, nil
	}

	if g := s.session.gen; g != nil && len(g.members) == 1 {
		// An invalid plan ends the generation once it has processed all earlier messages.
		last := &coordpb.CoordinatorMessage_Plan{Plan: &coordpb.Plan{Step: math.MinInt64}}
		select {
		case g.queue <- &coordpb.CoordinatorMessage{Body: last}:
			<-g.done
		case <-g.done:
		}
	}

	return nil, errScriptOver
}

func (s *scriptedStream) Send(m *coordpb.WorkerMessage) error {
	_, err := proto.Marshal(m)
	return err
}

func (s *scriptedStream) CloseSend() error { return nil }

// sharedBackbone outlives its worker, which closes its backbone if a job has another model.
type sharedBackbone struct{ *model.Backbone }

func (sharedBackbone) Close() error { return nil }

// FuzzCoordinatorMessages sends a worker arbitrary messages. The session must end with an error or
// after Finish, without a panic, a goroutine leak or excessive allocation.
//
// The first byte selects a valid prefix (welcome, generation, plan). Length-prefixed messages
// follow.
func FuzzCoordinatorMessages(f *testing.F) {
	backbone, err := model.Open(modeltest.Dir(f), model.Options{Threads: 1})
	require.NoError(f, err)
	f.Cleanup(func() { backbone.Close() })
	digest := backbone.Digest()

	adapterJSON := func(method string, dim, length, bottleneck int) []byte {
		return fmt.Appendf(nil, `{"method":%q,"d_model":%d,"prompt_length":%d,"bottleneck":%d}`,
			method, dim, length, bottleneck)
	}

	dim := backbone.Dim()
	spec := func() *coordpb.TrainSpec {
		return &coordpb.TrainSpec{
			Adapter:    adapterJSON("dpt", dim, 2, 1),
			Optimizer:  []byte(`{"lr":0.1,"adam_beta1":0.9,"adam_beta2":0.99,"adam_epsilon":1e-8}`),
			TotalSteps: 10,
		}
	}

	state, err := optim.NewState(make([]float32, (backbone.Dim()+2)*1), 0).MarshalBinary()
	require.NoError(f, err)
	example := func(source ...int32) *coordpb.Example {
		return &coordpb.Example{Id: "x", Source: source, Target: []int32{5, 1}}
	}

	welcome := func(change func(*coordpb.Welcome)) *coordpb.CoordinatorMessage {
		w := &coordpb.Welcome{
			JobId:               "job",
			Version:             "v",
			ModelDigest:         digest[:],
			Train:               spec(),
			HeartbeatIntervalMs: 1000,
			StepTimeoutMs:       1000,
		}

		if change != nil {
			change(w)
		}
		return &coordpb.CoordinatorMessage{Body: &coordpb.CoordinatorMessage_Welcome{Welcome: w}}
	}

	generation := func(change func(*coordpb.StartGeneration)) *coordpb.CoordinatorMessage {
		g := &coordpb.StartGeneration{
			Generation: 1,
			Members:    []*coordpb.Member{{Id: "w", Addr: "127.0.0.1:1"}},
			State:      state,
		}
		if change != nil {
			change(g)
		}
		return &coordpb.CoordinatorMessage{Body: &coordpb.CoordinatorMessage_StartGeneration{StartGeneration: g}}
	}

	plan := func(change func(*coordpb.Plan)) *coordpb.CoordinatorMessage {
		p := &coordpb.Plan{
			Generation:   1,
			Step:         1,
			MicroBatches: 1,
			Shard:        []*coordpb.MicroBatch{{Examples: []*coordpb.Example{example(4, 1)}}},
			AttachState:  true,
		}
		if change != nil {
			change(p)
		}
		return &coordpb.CoordinatorMessage{Body: &coordpb.CoordinatorMessage_Plan{Plan: p}}
	}

	evaluate := func(e *coordpb.Evaluate) *coordpb.CoordinatorMessage {
		e.Generation = 1
		return &coordpb.CoordinatorMessage{Body: &coordpb.CoordinatorMessage_Evaluate{Evaluate: e}}
	}

	suspend := &coordpb.CoordinatorMessage{Body: &coordpb.CoordinatorMessage_Suspend{
		Suspend: &coordpb.Suspend{Generation: 1},
	}}

	idle := func(ms int64) *coordpb.CoordinatorMessage {
		return &coordpb.CoordinatorMessage{Body: &coordpb.CoordinatorMessage_Idle{
			Idle: &coordpb.Idle{HeartbeatIntervalMs: ms},
		}}
	}

	finish := &coordpb.CoordinatorMessage{Body: &coordpb.CoordinatorMessage_Finish{Finish: &coordpb.Finish{}}}
	good := []*coordpb.CoordinatorMessage{welcome(nil), generation(nil), plan(nil)}

	add := func(before byte, messages ...*coordpb.CoordinatorMessage) {
		data := []byte{before}
		for _, m := range messages {
			b, err := proto.Marshal(m)
			require.NoError(f, err)
			data = append(binary.AppendUvarint(data, uint64(len(b))), b...)
		}
		f.Add(data)
	}

	many := func(n int, m *coordpb.CoordinatorMessage) (list []*coordpb.CoordinatorMessage) {
		for range n {
			list = append(list, m)
		}
		return list
	}

	add(0)
	add(0, &coordpb.CoordinatorMessage{})
	add(0, finish)
	add(3, finish)
	add(0, plan(nil))
	add(0, idle(0), good[0], good[1], good[2], idle(-1), good[1])
	add(0, idle(math.MaxInt64))
	add(0, welcome(func(w *coordpb.Welcome) { w.HeartbeatIntervalMs = math.MinInt64 }), good[1], good[2])
	add(0, welcome(func(w *coordpb.Welcome) { w.HeartbeatTimeoutMs = 7000 }), good[1], good[2])
	add(0, welcome(func(w *coordpb.Welcome) { w.HeartbeatTimeoutMs = math.MaxInt64 }), good[1], good[2])
	add(0, welcome(func(w *coordpb.Welcome) { w.StepTimeoutMs = math.MaxInt64 }), good[1], good[2])
	add(0, welcome(func(w *coordpb.Welcome) { w.Train = nil }))
	add(0, welcome(func(w *coordpb.Welcome) { w.ModelDigest = nil }))
	add(0, welcome(func(w *coordpb.Welcome) { w.ModelDigest = make([]byte, len(digest)) }))
	add(0, welcome(func(w *coordpb.Welcome) { w.Train.Adapter = adapterJSON("dpt", dim, 1<<16, 1<<13) }))
	add(0, welcome(func(w *coordpb.Welcome) { w.Train.Adapter = adapterJSON("pt", dim, 1<<23, 0) }))
	add(0, welcome(func(w *coordpb.Welcome) { w.Train.Adapter = adapterJSON("dpt", -1, 2, 1) }))
	add(0, welcome(func(w *coordpb.Welcome) { w.Train.Optimizer = []byte(`{"lr":-1,"adam_epsilon":0}`) }),
		good[1], good[2])
	add(1, generation(func(g *coordpb.StartGeneration) { g.Rank = -1 }), good[2])
	add(1, generation(func(g *coordpb.StartGeneration) { g.Rank = 1 << 30 }), good[2])
	add(1, generation(func(g *coordpb.StartGeneration) { g.Members = nil }), good[2])
	add(1, generation(func(g *coordpb.StartGeneration) { g.Members = append(g.Members, g.Members[0]) }), good[2])
	add(1, generation(func(g *coordpb.StartGeneration) {
		g.Members = append(g.Members, &coordpb.Member{Id: "b"})
	}), good[2])

	add(1, generation(func(g *coordpb.StartGeneration) { g.ResumeStep = math.MaxInt64 }), good[2])
	add(1, generation(func(g *coordpb.StartGeneration) { g.State = g.State[:20] }), good[2])
	add(1, generation(func(g *coordpb.StartGeneration) { g.State = make([]byte, len(g.State)) }), good[2])

	asBlob := generation(func(g *coordpb.StartGeneration) {
		d := ids.SumState(state)
		g.State = nil
		g.StateSize = int64(len(state))
		g.StateDigest = d[:]
	})

	storing := plan(func(p *coordpb.Plan) {
		p.AttachState = false
		p.StoreState = true
	})

	add(1, asBlob, storing)
	add(2, storing)
	add(1, generation(func(g *coordpb.StartGeneration) {
		g.State = nil
		g.StateSize = int64(len(state))
	}), good[2])

	add(1, generation(func(g *coordpb.StartGeneration) {
		g.State = nil
		g.StateSize = int64(len(state))
		g.StateDigest = make([]byte, 32)
	}), good[2])

	add(1, generation(func(g *coordpb.StartGeneration) { g.StateSize = math.MinInt64 }), good[2])
	add(1, generation(func(g *coordpb.StartGeneration) {
		g.State = nil
		g.StateSize = math.MaxInt64
	}), good[2])

	add(2, good[1], good[2], good[2])
	add(2, many(2*maxUnfinished, good[1])...)
	add(2, many(2*maxUnfinished, suspend)...)
	add(2, many(2*queueSize, good[2])...)
	add(2, plan(func(p *coordpb.Plan) { p.Step = math.MinInt64 }))
	add(2, plan(func(p *coordpb.Plan) { p.Shard = nil }))
	add(2, plan(func(p *coordpb.Plan) { p.MicroBatches = math.MinInt32 }))
	add(2, plan(func(p *coordpb.Plan) { p.MicroBatches = math.MaxInt32 }))
	add(2, plan(func(p *coordpb.Plan) { p.Shard[0].Examples = nil }))
	add(2, plan(func(p *coordpb.Plan) { p.Shard[0].Examples[0] = example() }))
	add(2, plan(func(p *coordpb.Plan) { p.Shard[0].Examples[0] = example(-1) }))
	add(2, plan(func(p *coordpb.Plan) { p.Shard[0].Examples[0] = example(math.MaxInt32, 1) }))
	add(2, plan(func(p *coordpb.Plan) { p.Shard[0].Index = math.MaxInt32 }))
	add(2, plan(func(p *coordpb.Plan) { p.Committed = math.MaxInt64 }))

	add(2, evaluate(&coordpb.Evaluate{MaxNewTokens: math.MaxInt32, Examples: []*coordpb.Example{example(4, 1)}}))
	add(2, evaluate(&coordpb.Evaluate{MaxNewTokens: -1, Examples: []*coordpb.Example{example(4, 1)}}))
	add(2, evaluate(&coordpb.Evaluate{
		MaxNewTokens: 2,
		Chunk:        -1,
		Examples:     []*coordpb.Example{{Source: []int32{4, 1}}},
	}))

	add(2, evaluate(&coordpb.Evaluate{MaxNewTokens: 2}))
	add(3, suspend, generation(func(g *coordpb.StartGeneration) { g.Generation = 2 }))

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(f, err)
	logger := slog.New(slog.DiscardHandler)
	node, err := allreduce.NewNode(allreduce.Config{Listener: listener, Logger: logger})
	require.NoError(f, err)
	f.Cleanup(func() { node.Close() })

	f.Fuzz(func(t *testing.T, data []byte) {
		s := &scriptedStream{}
		size := len(data)
		if len(data) > 0 {
			s.lines = append(s.lines, good[:int(data[0])%(len(good)+1)]...)
			data = data[1:]
		}

		for len(data) > 0 {
			n, k := binary.Uvarint(data)
			if k <= 0 || n > uint64(len(data)-k) {
				break
			}

			m := new(coordpb.CoordinatorMessage)
			if proto.Unmarshal(data[k:k+int(n)], m) != nil {
				break // gRPC ends the stream
			}
			if w := m.GetWelcome(); w != nil {
				w.ModelName = "" // any path is allowed; the files there are for the model's own tests
			}
			if e := m.GetEvaluate(); e != nil && e.MaxNewTokens > 8 && e.MaxNewTokens <= maxNewTokens {
				e.MaxNewTokens = 8 // The requested number would take too long.
			}

			s.lines = append(s.lines, m)
			data = data[k+int(n):]
		}

		w := &worker{
			Config:   Config{ID: "w", Logger: logger, Version: "v", Endpoints: endpoints.New(nil, "")},
			hostname: "host",
			node:     node,
			backbone: sharedBackbone{backbone},
		}
		defer func() { assert.NoError(t, w.closeBackbone()) }()

		ctx, cancel := context.WithCancelCause(t.Context())
		defer cancel(nil)

		relayed := newTunnels(w, dial.Target{})
		relayed.close()
		w.tunnels.Store(relayed)

		s.session = &session{
			sending:  make(chan struct{}, 1),
			incoming: new(inbound),
			worker:   w,
			addr:     "coordinator:1",
			stream:   s,
			blobs:    &fakeBlobs{fetch: [][]byte{state}},
			abort:    cancel,
		}

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := s.session.run(ctx, time.NewTimer(time.Hour))
		s.session.stopGeneration()
		s.session.suspensions.Wait()
		runtime.ReadMemStats(&after)
		assert.Equalf(t, err == nil, s.finished,
			"the session ended with %v when %d messages were left; finished", err, len(s.lines))

		if err != nil {
			assert.NotEmpty(t, err.Error(), "the session ended without a reason")
		}

		n := s.session.unfinished.Load()
		assert.Zerof(t, n, "%d generations outlive the session", n)

		used := after.TotalAlloc - before.TotalAlloc
		assert.LessOrEqualf(t, used, 256<<20+uint64(size)<<16,
			"%d bytes of messages took %d bytes of memory", size, used)
	})
}

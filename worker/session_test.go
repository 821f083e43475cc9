package worker

import (
	"fmt"
	"io"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/modeltest"
)

// closingStream is a scripted stream whose other side has closed it after some messages.
type closingStream struct {
	*scriptedStream
	accepts int // The number of messages that can still be sent.
}

func (s *closingStream) Send(*coordpb.WorkerMessage) error {
	if s.accepts == 0 {
		return io.EOF
	}
	s.accepts--
	return nil
}

// A job may end at any time, for example while the worker loads its model. The coordinator's last
// message or status decides whether the worker exits, so no failed send may hide it.
func TestSessionReadsToTheEndOfAClosedStream(t *testing.T) {
	backbone, err := model.Open(modeltest.Dir(t), model.Options{Threads: 1})
	require.NoError(t, err)
	defer backbone.Close()
	digest := backbone.Digest()

	welcome := &coordpb.Welcome{JobId: "job", ModelDigest: digest[:], Train: &coordpb.TrainSpec{
		Adapter:    fmt.Appendf(nil, `{"method":"dpt","d_model":%d,"prompt_length":2,"bottleneck":1}`, backbone.Dim()),
		Optimizer:  []byte(`{"lr":0.1,"adam_beta1":0.9,"adam_beta2":0.99,"adam_epsilon":1e-8}`),
		TotalSteps: 10,
	}}

	// The worker sends Hello, a heartbeat, Ready and a stall report.
	const sends = 4
	script := []*coordpb.CoordinatorMessage{
		{Body: &coordpb.CoordinatorMessage_Welcome{Welcome: welcome}},
		{Body: &coordpb.CoordinatorMessage_StallQuery{StallQuery: &coordpb.StallQuery{}}},
	}
	finish := &coordpb.CoordinatorMessage{Body: &coordpb.CoordinatorMessage_Finish{Finish: &coordpb.Finish{}}}

	run := func(accepts int, lines []*coordpb.CoordinatorMessage) error {
		cfg := Config{ID: "w", Logger: slog.New(slog.DiscardHandler), Endpoints: endpoints.New(nil, "")}
		s := &session{
			worker:   &worker{Config: cfg, backbone: backbone},
			sending:  make(chan struct{}, 1),
			incoming: new(inbound),
			abort:    func(error) {},
		}
		s.stream = &closingStream{&scriptedStream{session: s, lines: lines}, accepts}
		return s.run(t.Context(), time.NewTimer(time.Hour))
	}

	for accepts := range sends + 1 {
		assert.NoErrorf(t, run(accepts, append(script, finish)), "closed after %d messages", accepts)
		assert.ErrorIsf(t, run(accepts, script), errScriptOver, "closed after %d messages", accepts)
	}
}

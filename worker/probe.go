package worker

import (
	"context"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
)

const (
	// probeTimeout bounds the attempt to reach another worker's ring address.
	probeTimeout = 4 * time.Second
	// maxProbes bounds the attempts at a time; the coordinator gets no answer to more.
	maxProbes = 64
)

// probe tells the coordinator whether this worker reaches another one's ring address.
func (s *session) probe(ctx context.Context, m *coordpb.Probe) {
	if s.probing.Add(1) > maxProbes {
		s.probing.Add(-1)
		return
	}
	s.probes.Go(func() {
		defer s.probing.Add(-1)
		bounded, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		answer := &coordpb.ProbeResult{RingAddr: m.RingAddr}
		if err := s.ring.Reach(bounded, m.RingAddr); err != nil {
			answer.Error = err.Error()
		}
		if ctx.Err() == nil {
			// If this fails, the reader learns why.
			_ = s.send(&coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_ProbeResult{ProbeResult: answer}})
		}
	})
}

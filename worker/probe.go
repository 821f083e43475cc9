package worker

import (
	"context"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
)

const (
	// probeTimeout bounds the attempt to reach another worker's all-reduce address.
	probeTimeout = 4 * time.Second
	// maxProbes limits concurrent probes. Excess requests are ignored.
	maxProbes = 64
)

// probe tests another worker's all-reduce address and reports the result.
func (s *session) probe(ctx context.Context, m *coordpb.Probe) {
	if s.probing.Add(1) > maxProbes {
		s.probing.Add(-1)
		return
	}
	s.probes.Go(func() {
		defer s.probing.Add(-1)
		bounded, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		response := &coordpb.ProbeResult{WorkerId: m.Member.GetId()}
		if err := s.node.Reach(bounded, memberOf(m.Member)); err != nil {
			response.Error = err.Error()
		}
		if ctx.Err() == nil {
			// The reader reports stream errors.
			_ = s.send(&coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_ProbeResult{ProbeResult: response}})
		}
	})
}

// measureLink measures the path to another worker and reports the result.
func (s *session) measureLink(ctx context.Context, m *coordpb.MeasureLink) {
	if s.probing.Add(1) > maxProbes {
		s.probing.Add(-1)
		return
	}

	s.probes.Go(func() {
		defer s.probing.Add(-1)
		link, err := s.node.Measure(ctx, memberOf(m.Peer))
		response := &coordpb.LinkReport{
			PeerId:      m.Peer.GetId(),
			RoundTripNs: link.RoundTrip.Nanoseconds(),
			Up:          link.Up,
			Down:        link.Down,
		}
		if err != nil {
			response.Error = err.Error()
		}

		if ctx.Err() == nil {
			// The reader reports stream errors.
			_ = s.send(&coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_LinkReport{LinkReport: response}})
		}
	})
}

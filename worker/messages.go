package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// serve handles the coordinator's messages until the stream ends, or is silent for timeout. job is nil
// until the coordinator has loaded one. Measurements of links end with probeCtx.
func (s *session) serve(ctx, probeCtx context.Context, job *trainer, timeout time.Duration) error {
	var parts *coordpb.Plan // The parts of a plan that have arrived so far.

	// A hung coordinator keeps its connections open, so rely on its heartbeats.
	silence := s.incoming.afterSilence(timeout, func() {
		s.abort(fmt.Errorf("coordinator %s: %w: no heartbeat for %v", s.addr, errUnresponsive, timeout))
	})
	defer silence.Stop()

	// This loop never waits for a step. A generation runs on its own goroutine, so the message that
	// ends it is read even while its all-reduce is blocked on a dead peer.
	for {
		m, err := s.receive()
		s.incoming.recordMessage()
		if err != nil {
			if err == io.EOF {
				err = status.Error(codes.Unavailable, "the coordinator closed the session")
			}
			return err
		}

		switch b := m.Body.(type) {
		case *coordpb.CoordinatorMessage_Welcome:
			s.stopGeneration()
			silence.Stop() // Heartbeats are not tracked while the backbone loads.
			s.observeJoined(false)
			job, err = s.takeJob(ctx, b.Welcome)
			if err != nil {
				return err
			}
			s.observeJoined(true)
			silence.Start()
		case *coordpb.CoordinatorMessage_StartGeneration:
			if job == nil {
				return &localError{fmt.Errorf("coordinator %s: generation %d without a job, want a welcome first",
					s.addr, b.StartGeneration.Generation)}
			}
			s.checkResume(job, b.StartGeneration.ResumeStep)
			if err := s.startGeneration(ctx, job, b.StartGeneration); err != nil {
				return err
			}
		case *coordpb.CoordinatorMessage_EndGeneration:
			if s.gen != nil && uint64(s.gen.number) == b.EndGeneration.Generation {
				s.Logger.Debug("generation closed by the coordinator", "generation", b.EndGeneration.Generation)
				s.gen.cancel()
			}
		case *coordpb.CoordinatorMessage_Heartbeat:
			s.deadline.observe(b.Heartbeat.Job)
			s.sawCommitted(job, b.Heartbeat.Job.GetCommitted())
		case *coordpb.CoordinatorMessage_Plan:
			s.deadline.commit(b.Plan.Committed) // A session may be too short for a heartbeat.
			s.sawCommitted(job, b.Plan.Committed)
			b.Plan.Shard = append(parts.GetShard(), b.Plan.Shard...)
			parts = b.Plan
			if !b.Plan.Continued {
				parts = nil
				s.queue(b.Plan.Generation, m)
			}
		case *coordpb.CoordinatorMessage_Evaluate:
			s.queue(b.Evaluate.Generation, m)
		case *coordpb.CoordinatorMessage_Suspend:
			if err := s.suspend(ctx, b.Suspend.Generation); err != nil {
				return err
			}
		case *coordpb.CoordinatorMessage_Probe:
			s.probe(probeCtx, b.Probe)
		case *coordpb.CoordinatorMessage_MeasureLink:
			s.measureLink(probeCtx, b.MeasureLink)
		case *coordpb.CoordinatorMessage_StallQuery:
			if err := ignoreEOF(s.reportStall(b.StallQuery)); err != nil {
				return err
			}
		case *coordpb.CoordinatorMessage_Finish:
			if job != nil {
				s.deadline.restart()
			}
			return s.closeSend()
		default:
			if !s.handleAnytime(m) {
				return &localError{fmt.Errorf("coordinator %s: unknown message %T", s.addr, m.Body)}
			}
		}
	}
}

type received struct {
	m   *coordpb.CoordinatorMessage
	err error
}

// receive returns the coordinator's next message.
func (s *session) receive() (*coordpb.CoordinatorMessage, error) {
	if s.early == nil {
		return s.stream.Recv()
	}
	r := <-s.early
	s.early = nil
	return r.m, r.err
}

// errSuperseded reports that a message arrived during job preparation. receive returns that message
// next.
var errSuperseded = errors.New("superseded by a new message from the coordinator")

// readAhead runs the slow function f while reading messages. A message that handleAnytime does not
// handle cancels f, because the job may have ended; the error is then errSuperseded.
func (s *session) readAhead(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	early := make(chan received, 1)
	s.early = early
	var over atomic.Bool // Set once f has returned.
	s.ahead.Go(func() {
		for {
			m, err := s.stream.Recv()
			if err == nil && !over.Load() && s.handleAnytime(m) {
				continue
			}
			early <- received{m, err}
			cancel(errSuperseded)
			return
		}
	})

	err := f(ctx)
	over.Store(true)
	if err != nil && context.Cause(ctx) == errSuperseded {
		return errSuperseded
	}
	return err
}

// handleAnytime handles a message that does not depend on the job, and reports whether m is one.
func (s *session) handleAnytime(m *coordpb.CoordinatorMessage) bool {
	switch b := m.Body.(type) {
	case *coordpb.CoordinatorMessage_Heartbeat:
	case *coordpb.CoordinatorMessage_Notice:
		s.Logger.Warn("notice from the coordinator", "coordinator", s.addr, "text", b.Notice.Text)
	case *coordpb.CoordinatorMessage_Endpoints:
		s.Endpoints.Learn(b.Endpoints)
	case *coordpb.CoordinatorMessage_TunnelRequest:
		s.tunnels.Load().accept(b.TunnelRequest)
	default:
		return false
	}
	return true
}

package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model/hub"
)

// Resume implements coordpb.JobsServer.
func (srv *Server) Resume(ctx context.Context, m *coordpb.ResumeJob) (*coordpb.Job, error) {
	if err := srv.requireLeader(ctx, true); err != nil {
		return nil, err
	}

	j := srv.job(m.Job)
	if j == nil {
		return nil, noSuchJob(m.Job)
	}

	var request []byte
	err := fmt.Errorf("it is already %s", j.Status)
	srv.node.View(func(machine *fsm.Machine) {
		for _, e := range machine.Ended() {
			if e.ID == j.Id {
				request, err = resumeRequest(e, m)
			}
		}
	})

	if err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "cannot resume job %s: %v", j.Name, err)
	}

	err = srv.node.Propose(entry.JobResumed(j.Id, request)).Wait()
	switch {
	case errors.Is(err, fsm.ErrRejected):
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	case err != nil:
		return nil, status.Error(codes.Unavailable, err.Error())
	}

	srv.logger.Info("job resumed", "job", j.Name, "step", j.Step)
	return srv.job(j.Name), nil
}

// resumeRequest returns an ended job's settings with the requested length and its model revision.
func resumeRequest(e *fsm.Summary, m *coordpb.ResumeJob) ([]byte, error) {
	s, err := job.ParseRequest(e.Request)
	if err != nil {
		return nil, err
	}

	spec := job.Spec{StepsPerEpoch: 1} // A job that never ran has no spec.
	if len(e.Spec) > 0 {
		if err := json.Unmarshal(e.Spec, &spec); err != nil {
			return nil, err
		}
	}

	s.Model = hub.Pin(s.Model, spec.Model)
	var finishedAt int64
	if e.Status == fsm.Finished {
		finishedAt = int64(e.Step)
	}
	if err := s.Extend(spec, finishedAt, m.Steps, int(m.Epochs)); err != nil {
		return nil, err
	}
	return s.Request()
}

package server

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"math"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
)

// maxPromptParameters is the largest prompt that fits in one response.
const maxPromptParameters = coordpb.MaxMessage/4 - 1<<18

// Get implements coordpb.PromptsServer.
func (srv *Server) Get(ctx context.Context, m *coordpb.GetPrompt) (*coordpb.JobPrompt, error) {
	if err := srv.requireLeader(ctx, false); err != nil {
		return nil, err
	}
	var t *outputs.Trained
	srv.node.View(func(s *fsm.Machine) { t = outputs.FindTrained(s, m.Job) })
	return JobPrompt(t, m, srv.node.LoggedStates, srv.blobs.Params)
}

// JobPrompt builds the response to m. t is nil if the job is unknown. logged and params behave like
// replica.Node.LoggedStates and blobsync.Sync.Params.
func JobPrompt(
	t *outputs.Trained,
	m *coordpb.GetPrompt,
	logged func(f func(d ids.Digest, state []byte) bool) error,
	params func(inline []byte, b ids.Blob, n int) ([]float32, error),
) (*coordpb.JobPrompt, error) {
	if t == nil {
		return nil, status.Errorf(codes.NotFound, "the log holds no states of job %q; only running and recently "+
			"ended jobs are available", m.Job)
	}
	var spec job.Spec
	if err := json.Unmarshal(t.Spec, &spec); err != nil {
		return nil, status.Errorf(codes.Internal, "settings of job %s: %v", t.Name, err)
	}
	if spec.FineTunes() {
		return nil, status.Errorf(codes.FailedPrecondition, "job %s trains all weights and has no prompt; use the "+
			"model in its output directory", t.Name)
	}
	n := spec.Parameters
	if n > maxPromptParameters {
		return nil, status.Errorf(codes.FailedPrecondition, "the prompt of job %s has %d parameters, over the "+
			"transfer limit of %d; use the file in its output directory", t.Name, n, maxPromptParameters)
	}
	s, err := t.At(ids.Step(m.Step), logged)
	if err != nil {
		return nil, status.Error(codes.NotFound, err.Error())
	}

	response := &coordpb.JobPrompt{
		JobId:  t.JobID,
		Name:   t.Name,
		Status: string(t.Status),
		Spec:   t.Spec,
		Step:   int64(s.Step),
	}
	if e := s.Evaluation; e != nil {
		response.Evaluation = protoEvaluation(e)
	}
	if m.Known == response.Step+1 {
		return response, nil
	}
	values, err := params(s.Inline, s.Blob, n)
	if err != nil {
		return nil, status.Errorf(codes.Unavailable, "job %s: the state after step %d: %v", t.Name, s.Step, err)
	}
	response.Parameters = make([]byte, 0, 4*n)
	for _, v := range values {
		response.Parameters = binary.LittleEndian.AppendUint32(response.Parameters, math.Float32bits(v))
	}
	return response, nil
}

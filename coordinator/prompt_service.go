package coordinator

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"path/filepath"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/replica"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/optim"
)

// maxPromptParameters bounds the parameters of an answer to coordpb.PromptsServer, so that it fits
// into a message.
const maxPromptParameters = coordpb.MaxMessage/4 - 1<<18

// Get implements coordpb.PromptsServer.
func (f *service) Get(ctx context.Context, m *coordpb.GetPrompt) (*coordpb.JobPrompt, error) {
	if err := f.refuseUnlessLeader(ctx, false); err != nil {
		return nil, err
	}
	var t *outputs.Trained
	f.node.View(func(s *fsm.Machine) { t = outputs.FindTrained(s, m.Job) })
	return jobPrompt(t, m, f.node.LoggedStates, f.blobs.Params)
}

// ReadStoppedPrompt answers a question for a job's prompt from the data directory of a coordinator
// that does not run. Of a replica that was not alone, the last step may be one that no majority
// had.
func ReadStoppedPrompt(dir string, m *coordpb.GetPrompt, logger *slog.Logger) (p *coordpb.JobPrompt, err error) {
	s, err := replica.OpenStopped(dir, logger)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	params := func(inline []byte, b ids.Blob, n int) ([]float32, error) {
		if b.Size == 0 {
			return optim.ReadParams(bytes.NewReader(inline), n)
		}
		store, err := (Storage{}).openBlobs(filepath.Join(dir, blobsName), logger)
		if err != nil {
			return nil, err
		}
		r, err := store.Open(b.Digest)
		if err != nil {
			return nil, err
		}
		params, err := optim.ReadParams(r, n)
		if err == nil {
			_, err = io.Copy(io.Discard, r) // to its end, where the digest is checked
		}
		return params, errors.Join(err, r.Close())
	}
	p, err = jobPrompt(outputs.FindTrained(s.Machine, m.Job), m, s.LoggedStates, params)
	if err != nil {
		return nil, fmt.Errorf("data directory %s: %s", dir, status.Convert(err).Message())
	}
	return p, nil
}

// jobPrompt answers a question for a job's prompt; t is nil if the log has no states of the job.
// logged and params are as of replica.Node and blobsync.Sync.
func jobPrompt(
	t *outputs.Trained,
	m *coordpb.GetPrompt,
	logged func(f func(d ids.Digest, state []byte) bool) error,
	params func(inline []byte, b ids.Blob, n int) ([]float32, error),
) (*coordpb.JobPrompt, error) {
	if t == nil {
		return nil, status.Errorf(codes.NotFound, "the log holds no states of a job %q, want one that runs, "+
			"or one of the last few", m.Job)
	}
	var spec job.Spec
	if err := json.Unmarshal(t.Spec, &spec); err != nil {
		return nil, status.Errorf(codes.Internal, "settings of job %s: %v", t.Name, err)
	}
	if spec.FineTunes() {
		return nil, status.Errorf(codes.FailedPrecondition, "job %s trains all weights and has no prompt; "+
			"its output directory gets the model", t.Name)
	}
	n := spec.Prompt().Size()
	if n > maxPromptParameters {
		return nil, status.Errorf(codes.FailedPrecondition, "the prompt of job %s has %d parameters, "+
			"want at most %d to send it; its output directory has the best one", t.Name, n, maxPromptParameters)
	}
	s, err := t.At(ids.Step(m.Step), logged)
	if err != nil {
		return nil, status.Error(codes.NotFound, err.Error())
	}

	answer := &coordpb.JobPrompt{
		JobId:  t.JobID,
		Name:   t.Name,
		Status: string(t.Status),
		Spec:   t.Spec,
		Step:   int64(s.Step),
	}
	if e := s.Evaluation; e != nil {
		answer.Evaluation = protoEvaluation(e)
	}
	if m.Known == answer.Step+1 {
		return answer, nil
	}
	values, err := params(s.Inline, s.Blob, n)
	if err != nil {
		return nil, status.Errorf(codes.Unavailable, "job %s: the state after step %d: %v", t.Name, s.Step, err)
	}
	answer.Parameters = make([]byte, 0, 4*n)
	for _, v := range values {
		answer.Parameters = binary.LittleEndian.AppendUint32(answer.Parameters, math.Float32bits(v))
	}
	return answer, nil
}

// TrainedPrompt is the prompt of an answer to coordpb.GetPrompt, as the job's own
// prompt.safetensors of that step has it, with its settings and what its model card says of its
// training.
func TrainedPrompt(p *coordpb.JobPrompt) (file checkpoint.Prompt, spec job.Spec, about []checkpoint.Fact, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("prompt of job %s after step %d: %w", p.Name, p.Step, err)
		}
	}()
	if err := json.Unmarshal(p.Spec, &spec); err != nil {
		return file, spec, nil, fmt.Errorf("settings: %w", err)
	}
	if len(p.Parameters)%4 != 0 {
		return file, spec, nil, fmt.Errorf("%d bytes of parameters, want 4 for each", len(p.Parameters))
	}
	params := make([]float32, len(p.Parameters)/4)
	for i := range params {
		params[i] = math.Float32frombits(binary.LittleEndian.Uint32(p.Parameters[4*i:]))
	}
	if file, err = outputs.PromptFile(spec, ids.Step(p.Step), params); err != nil {
		return file, spec, nil, err
	}
	var evaluation *fsm.Evaluation
	if e := p.Evaluation; e != nil {
		evaluation = &fsm.Evaluation{
			Step:     ids.Step(e.Step),
			Split:    e.Split,
			Examples: e.Examples,
			Metrics:  e.Metrics,
		}
	}
	about, err = outputs.About(spec, evaluation)
	return file, spec, about, err
}

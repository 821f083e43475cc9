package coordinator

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"path/filepath"

	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/server"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/replica"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

// ReadStoppedPrompt reads a job's prompt from the state directory of a stopped coordinator. With
// replication, the last step in the directory may not have been committed by a majority.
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
			_, err = io.Copy(io.Discard, r) // The digest is verified at EOF.
		}
		return params, errors.Join(err, r.Close())
	}
	p, err = server.JobPrompt(outputs.FindTrained(s.Machine, m.Job), m, s.LoggedStates, params)
	if err != nil {
		return nil, fmt.Errorf("state directory %s: %s", dir, status.Convert(err).Message())
	}
	return p, nil
}

// TrainedPrompt converts a Prompts.Get response to the contents of prompt.safetensors, the job's
// settings and the facts for its model card.
func TrainedPrompt(p *coordpb.JobPrompt) (file adapter.File, spec job.Spec, about []adapter.Fact, err error) {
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

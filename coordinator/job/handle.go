package job

import (
	"context"
	"fmt"
	"io"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/model/objective"
)

// Handle is the coordinator's view of a loaded job. The job's data is in this process or in another
// one; see [Cache.StartProcess]. Every method may take as long as that data requires, so an event
// loop must not call one. They return early if ctx is canceled, and are safe for concurrent use.
type Handle struct {
	*Info
	server server
}

// server answers the requests of a Handle. It is a [*Service] or a [*process].
type server interface {
	call(ctx context.Context, r *Call) (*Reply, error)
}

// Handle returns a handle whose methods run in this process.
func (j *Job) Handle() *Handle { return &Handle{Info: &j.Info, server: &Service{job: j}} }

// Plan returns the global batch of step t, counted from 1. It is fastest for consecutive steps. The
// caller must not modify the result.
func (h *Handle) Plan(ctx context.Context, t ids.Step) (*StepPlan, error) {
	return h.plan(ctx, &Call{Plan: t})
}

// PastPlan is like Plan, for a caller that is behind the training. It neither delays Plan nor
// evicts the examples that were tokenized for it.
func (h *Handle) PastPlan(ctx context.Context, t ids.Step) (*StepPlan, error) {
	return h.plan(ctx, &Call{Plan: t, Past: true})
}

func (h *Handle) plan(ctx context.Context, call *Call) (*StepPlan, error) {
	reply, err := h.server.call(ctx, call)
	if err != nil {
		return nil, fmt.Errorf("prepare the batch of step %d: %w", call.Plan, err)
	}
	return reply.Plan, nil
}

// SetName selects one of a job's evaluation sets.
type SetName string

// These name Job.Eval, Job.Periodic, Job.Untuned and Job.UntunedSample.
const (
	FullSet          SetName = "full"
	PeriodicSet      SetName = "periodic"
	UntunedSet       SetName = "untuned"
	UntunedSampleSet SetName = "untuned sample"
)

// TokenizedSet holds an evaluation set as workers receive it. The caller must not modify it.
type TokenizedSet struct {
	Examples []*coordpb.Example // Examples lack their choices, which Chunk adds.
	Tasks    []int32            // Tasks holds the index in Limits of each example.
	Limits   []objective.Limits
}

// Chunk returns the examples in [from, to) with the sequences that their objective scores.
func (s *TokenizedSet) Chunk(from, to int) (chunk []*coordpb.Example) {
	for i, e := range s.Examples[from:to] {
		x := &coordpb.Example{Id: e.Id, Source: e.Source, Target: e.Target}
		for _, tokens := range s.Limits[s.Tasks[from+i]].Choices {
			x.Choices = append(x.Choices, &coordpb.Choice{Tokens: tokens})
		}
		chunk = append(chunk, x)
	}
	return chunk
}

// Examples returns an evaluation set that the job has.
func (h *Handle) Examples(ctx context.Context, set SetName) (*TokenizedSet, error) {
	reply, err := h.server.call(ctx, &Call{Examples: set})
	if err != nil {
		return nil, fmt.Errorf("prepare split %s: %w", h.Spec.EvalSplit, err)
	}
	return reply.Examples, nil
}

// Scoring holds the valid outputs for all examples of an evaluation set.
type Scoring struct {
	Set     SetName
	Outputs []*coordpb.Output
	Samples bool      // Samples adds predictions, which quote the data, to the report.
	Params  []float32 // Params, if set, are analyzed by the rank probe.
}

// Scores is the result of an evaluation. The byte slices hold JSON.
type Scores struct {
	Loss, Score            float64
	Metrics, Report, Probe []byte
	Sampled                bool // Sampled is set if the examples are only a sample of the split.
}

// Score decodes and scores the outputs of an evaluation.
func (h *Handle) Score(ctx context.Context, s Scoring) (*Scores, error) {
	reply, err := h.server.call(ctx, &Call{Score: &s})
	if err != nil {
		return nil, err
	}
	return reply.Scores, nil
}

// Export writes trained parameters to the job's output directory.
func (h *Handle) Export(ctx context.Context, e Export) error {
	_, err := h.server.call(ctx, &Call{Export: &e})
	return err
}

// WriteInitial writes the encoded trainer state of step 0.
func (h *Handle) WriteInitial(ctx context.Context, w io.Writer) error {
	if s, local := h.server.(*Service); local {
		return s.job.Initial.Write(w)
	}

	offset := int64(0)
	for offset < h.InitialBlob.Size {
		reply, err := h.server.call(ctx, &Call{InitialFrom: offset})
		if err != nil {
			return err
		}
		if _, err := w.Write(reply.Initial); err != nil {
			return err
		}
		offset += int64(len(reply.Initial))
	}

	return nil
}

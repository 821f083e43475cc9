package worker

import (
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
	"github.com/dptune/dpt/model/prompt"
)

// Backbone is the frozen model that a worker trains against. See [model.Backbone] for the methods.
// Calls are never concurrent.
type Backbone interface {
	Dim() int
	Name() string
	EngineName() string
	Digest() [32]byte
	Numerics() string
	LossGrads(w adapter.Weights, microBatches [][]model.Pair) ([]model.Result, [][]float32, error)
	Evaluate(w adapter.Weights, pairs []model.Pair, maxNew int) ([][]int32, model.Result, error)
	Close() error
}

// trainableBackbone is a Backbone whose own weights can be trained; *model.Backbone documents the
// methods.
type trainableBackbone interface {
	Weights() int
	WeightsLossGrad(weights []float32, pairs []model.Pair, into []float32) (model.Result, []float32, error)
	WeightsEvaluate(weights []float32, pairs []model.Pair, maxNew int) ([][]int32, model.Result, error)
}

// objective computes the loss and gradient of a flat parameter vector.
type objective interface {
	// parameters returns the length of the vector.
	parameters() int
	// promptRows returns the number of virtual tokens before a source.
	promptRows() int
	// lossGrads returns one contribution per micro-batch, each bitwise independent of the others.
	// into is an optional buffer to reuse for a gradient.
	lossGrads(params []float32, microBatches [][]model.Pair, into []float32) ([]*contribution, error)
	// sharesPasses reports whether batching several micro-batches in one lossGrads call is faster.
	sharesPasses() bool
	// evaluate decodes each pair's source greedily, up to maxNew tokens, and scores its target.
	evaluate(params []float32, pairs []model.Pair, maxNew int) ([][]int32, model.Result, error)
	// evaluateUntuned is like evaluate for the original model. params are those of step 0.
	evaluateUntuned(params []float32, pairs []model.Pair, maxNew int) ([][]int32, model.Result, error)
}

// newObjective returns the objective for spec, after checking that the backbone is compatible.
func newObjective(b Backbone, spec *coordpb.TrainSpec) (objective, error) {
	if b.Dim() != int(spec.Dim) {
		return nil, fmt.Errorf("model %s has d_model %d, want the job's %d", b.Name(), b.Dim(), spec.Dim)
	}
	if spec.Method == coordpb.FineTuning {
		f, ok := b.(trainableBackbone)
		if !ok {
			return nil, errors.New("full fine-tuning of a backbone whose weights cannot be trained")
		}
		return fullFineTuning{f}, nil
	}
	if len(spec.Adapter) > 0 {
		return newAdapterTuning(b, spec)
	}
	return newPromptTuning(b, spec)
}

func newPromptTuning(b Backbone, spec *coordpb.TrainSpec) (*promptTuning, error) {
	conf := prompt.Config{
		Method:     spec.Method,
		Dim:        int(spec.Dim),
		Length:     int(spec.Length),
		Bottleneck: int(spec.Bottleneck),
	}
	if err := conf.Validate(); err != nil {
		return nil, err
	}
	if n := optim.StateSize(conf.Size()); n > coordpb.MaxMessage {
		return nil, fmt.Errorf("a prompt of %d parameters, whose state has %d bytes, want at most %d",
			conf.Size(), n, coordpb.MaxMessage)
	}
	graph, err := prompt.NewGraph(conf)
	if err != nil {
		return nil, err
	}
	return &promptTuning{b, conf, graph}, nil
}

// promptTuning trains a soft prompt for a frozen backbone.
type promptTuning struct {
	backbone Backbone
	conf     prompt.Config
	graph    *prompt.Graph
}

func (p *promptTuning) parameters() int { return p.conf.Size() }
func (p *promptTuning) promptRows() int { return p.conf.Length }

// lossGrads computes the prompt once and runs the backbone on all micro-batches together.
func (p *promptTuning) lossGrads(
	params []float32, microBatches [][]model.Pair, _ []float32,
) (list []*contribution, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("the loss function panicked: %v\n%s", r, debug.Stack())
		}
	}()
	rows, err := p.graph.Embeddings(params)
	if err != nil {
		return nil, err
	}
	results, grads, err := p.backbone.LossGrads(adapter.Weights{Prompt: rows}, microBatches)
	if err != nil {
		return nil, withoutIndex(err)
	}
	if grads, err = p.graph.BackwardAll(params, grads); err != nil {
		return nil, err
	}
	for i, res := range results {
		list = append(list, &contribution{grad: grads[i], loss: res.Loss, tokens: res.Tokens})
	}
	return list, nil
}

// withoutIndex strips the call-relative micro-batch index from an error.
func withoutIndex(err error) error {
	var failed *model.MicroBatchError
	if errors.As(err, &failed) {
		return failed.Err
	}
	return err
}

func (p *promptTuning) sharesPasses() bool { return true }

func (p *promptTuning) evaluate(
	params []float32, pairs []model.Pair, maxNew int,
) ([][]int32, model.Result, error) {
	rows, err := p.graph.Embeddings(params)
	if err != nil {
		return nil, model.Result{}, err
	}
	return p.backbone.Evaluate(adapter.Weights{Prompt: rows}, pairs, maxNew)
}

func (p *promptTuning) evaluateUntuned(_ []float32, pairs []model.Pair, maxNew int) ([][]int32, model.Result, error) {
	return p.backbone.Evaluate(adapter.Weights{}, pairs, maxNew)
}

// fullFineTuning trains the backbone's own weights, without a prompt.
type fullFineTuning struct{ backbone trainableBackbone }

func (w fullFineTuning) parameters() int { return w.backbone.Weights() }
func (w fullFineTuning) promptRows() int { return 0 }

func (w fullFineTuning) lossGrads(params []float32, microBatches [][]model.Pair, into []float32) (
	[]*contribution, error,
) {
	list := make([]*contribution, len(microBatches))
	for i, pairs := range microBatches {
		res, grad, err := w.backbone.WeightsLossGrad(params, pairs, into)
		if err != nil {
			return nil, err
		}
		list[i], into = &contribution{grad: grad, loss: res.Loss, tokens: res.Tokens}, nil
	}
	return list, nil
}

// sharesPasses reports false, as a gradient of all weights takes too much memory to have several.
func (w fullFineTuning) sharesPasses() bool { return false }

func (w fullFineTuning) evaluate(
	params []float32, pairs []model.Pair, maxNew int,
) ([][]int32, model.Result, error) {
	return w.backbone.WeightsEvaluate(params, pairs, maxNew)
}

func (w fullFineTuning) evaluateUntuned(
	params []float32, pairs []model.Pair, maxNew int,
) ([][]int32, model.Result, error) {
	return w.evaluate(params, pairs, maxNew)
}

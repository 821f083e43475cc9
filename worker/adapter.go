package worker

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

// adaptableBackbone is a Backbone that supports LoRA and classification heads; *model.Backbone
// documents the methods.
type adaptableBackbone interface {
	Backbone
	Classify(w adapter.Weights, pairs []model.Pair) ([]model.Reply, model.Result, error)
}

// adapterTuning trains LoRA factors, a classification head or both, and optionally a prompt.
type adapterTuning struct {
	backbone   adaptableBackbone
	conf       adapter.Config
	prompt     *promptTuning // nil without a prompt
	size, rows int
}

func newAdapterTuning(b Backbone, spec *coordpb.TrainSpec) (_ *adapterTuning, err error) {
	backbone, ok := b.(adaptableBackbone)
	if !ok {
		return nil, errors.New("the backbone does not support LoRA or classification heads")
	}
	a := &adapterTuning{backbone: backbone}
	if err := json.Unmarshal(spec.Adapter, &a.conf); err != nil {
		return nil, fmt.Errorf("adapter config: %w", err)
	}
	if err := a.conf.Validate(b.Dim()); err != nil {
		return nil, err
	}
	if spec.Length != 0 {
		if a.prompt, err = newPromptTuning(b, spec); err != nil {
			return nil, err
		}
		a.size, a.rows = a.prompt.parameters(), a.prompt.promptRows()
	}
	a.size += a.conf.Size()
	// The accumulator and the gradients take about twice as much memory as the state.
	if err := sysmem.Check(3 * int64(optim.StateSize(a.size))); err != nil {
		return nil, fmt.Errorf("an adapter of %d parameters: %w", a.size, err)
	}
	return a, nil
}

func (a *adapterTuning) parameters() int { return a.size }
func (a *adapterTuning) promptRows() int { return a.rows }

// sharesPasses reports true for LoRA, whose factors are uploaded once per call.
func (a *adapterTuning) sharesPasses() bool { return a.conf.LoRA != nil }

// groups returns the parameter groups of the head's weight and bias.
func (a *adapterTuning) groups() []optim.Group {
	h := a.conf.Head
	if h == nil {
		return nil
	}
	return []optim.Group{{From: a.size - h.Size(), LR: h.LR / h.FeatureScale}, {From: a.size - h.Classes, LR: h.LR}}
}

// weights returns the adapter's tensors and the prompt's part of params.
func (a *adapterTuning) weights(params []float32) (w adapter.Weights, factors []float32, err error) {
	factors, w.LoRA, w.Head = a.conf.Split(params)
	if a.prompt != nil {
		w.Prompt, err = a.prompt.graph.Embeddings(factors)
	}
	return w, factors, err
}

func (a *adapterTuning) lossGrads(params []float32, microBatches [][]model.Pair, _ []float32) ([]*contribution, error) {
	w, factors, err := a.weights(params)
	if err != nil {
		return nil, err
	}
	results, grads, err := a.backbone.LossGrads(w, microBatches)
	if err != nil {
		return nil, withoutIndex(err)
	}
	list := make([]*contribution, len(microBatches))
	for i, res := range results {
		grad := grads[i]
		if a.prompt != nil {
			dfactors, err := a.prompt.graph.Backward(factors, grad[:len(w.Prompt)])
			if err != nil {
				return nil, err
			}
			grad = append(dfactors, grad[len(w.Prompt):]...)
		}
		list[i] = &contribution{grad: grad, loss: res.Loss, tokens: res.Tokens}
	}
	return list, nil
}

// statistics is like lossGrads, but contributes the statistics to which the head is fitted.
func (a *adapterTuning) statistics(params []float32, microBatches [][]model.Pair) ([]*contribution, error) {
	w, _, err := a.weights(params)
	if err != nil {
		return nil, err
	}
	list := make([]*contribution, len(microBatches))
	for i, pairs := range microBatches {
		replies, res, err := a.backbone.Classify(w, pairs)
		if err != nil {
			return nil, err
		}
		features, classes := make([][]float64, len(pairs)), make([]int32, len(pairs))
		for k, p := range pairs {
			features[k], classes[k] = replies[k].Features, p.Target[0]
		}
		list[i] = &contribution{grad: a.conf.Head.Statistics(features, classes), loss: res.Loss, tokens: res.Tokens}
	}
	return list, nil
}

// fit completes a step by fitting the head to the all-reduced statistics.
func (a *adapterTuning) fit(state *optim.State, sums *allreduce.Accumulator) {
	h := a.conf.Head
	statistics := make([]float64, h.StatisticsSize())
	for i := range statistics {
		statistics[i] = sums.Float64(i)
	}
	h.Fit(state.Params[a.size-h.Size():], statistics)
	state.Step++
}

func (a *adapterTuning) evaluate(params []float32, pairs []model.Pair, maxNew int) ([][]int32, model.Result, error) {
	w, _, err := a.weights(params)
	if err != nil {
		return nil, model.Result{}, err
	}
	return a.backbone.Evaluate(w, pairs, maxNew)
}

func (a *adapterTuning) evaluateUntuned(_ []float32, pairs []model.Pair, maxNew int) ([][]int32, model.Result, error) {
	return a.backbone.Evaluate(adapter.Weights{}, pairs, maxNew)
}

// fitting returns the objective if the next step fits its head in closed form, and otherwise nil.
func (t *trainer) fitting() *adapterTuning {
	a, ok := t.objective.(*adapterTuning)
	if ok && t.state.Step == 0 && a.conf.Head != nil && a.conf.Head.FitExamples > 0 {
		return a
	}
	return nil
}

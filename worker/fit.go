package worker

import (
	"errors"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
)

// classifier is a Backbone that returns features; *model.Backbone documents the method.
type classifier interface {
	Classify(w adapter.Weights, pairs []model.Pair) ([]model.Reply, model.Result, error)
}

// fitting reports whether the next step fits the head in closed form.
func (t *trainer) fitting() bool { return t.state.Step == 0 && t.adapter.FitExamples() > 0 }

// statistics is like lossGrads, but contributes the statistics to which the head is fitted.
func (t *trainer) statistics(microBatches [][]model.Pair) ([]*contribution, error) {
	b, ok := t.backbone.(classifier)
	if !ok {
		return nil, errors.New("the backbone does not support classification heads")
	}
	w, err := t.adapter.Weights(t.state.Params)
	if err != nil {
		return nil, err
	}
	list := make([]*contribution, len(microBatches))
	for i, pairs := range microBatches {
		replies, res, err := b.Classify(w, pairs)
		if err != nil {
			return nil, err
		}
		features, classes := make([][]float64, len(pairs)), make([]int32, len(pairs))
		for k, p := range pairs {
			features[k], classes[k] = replies[k].Features, p.Target[0]
		}
		list[i] = &contribution{grad: t.adapter.Head.Statistics(features, classes), loss: res.Loss, tokens: res.Tokens}
	}
	return list, nil
}

// fit completes a step by fitting the head to the all-reduced statistics.
func (t *trainer) fit() {
	h := t.adapter.Head
	statistics := make([]float64, h.StatisticsSize())
	for i := range statistics {
		statistics[i] = t.acc.Float64(i)
	}
	h.Fit(t.state.Params[t.adapter.Size()-h.Size():], statistics)
	t.state.Step++
}

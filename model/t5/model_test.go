package t5

import (
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

type (
	Pair    = nn.Pair
	Query   = nn.Query
	Options = nn.Options
	Weights = nn.Weights
)

// Model wraps a T5 with shorthands for calls that have only a prompt.
type Model struct {
	*nn.Model
	cfg Config
	net *network
}

func New(eng engine.Engine, cfg Config, w Weights, opt Options) (*Model, error) {
	m, err := nn.New(eng, cfg, w, opt)
	if err != nil {
		return nil, err
	}
	return &Model{m, cfg, m.Network().(*network)}, nil
}

func (m *Model) gradient(w adapter.Weights, pairs []Pair, losses []float64) ([]float32, error) {
	grads := make([][]float32, 1)
	err := m.LossGrads(w, [][]Pair{pairs}, [][]float64{losses}, grads)
	return grads[0], err
}

func (m *Model) LossGrad(prompt []float32, pairs []Pair, losses, grad []float64) error {
	values, err := m.gradient(adapter.Weights{Prompt: prompt}, pairs, losses)
	for i, v := range values {
		grad[i] = float64(v)
	}
	return err
}

func (m *Model) Score(prompt []float32, pairs []Pair, losses []float64) error {
	_, err := m.Evaluate(adapter.Weights{Prompt: prompt}, pairs, 0, losses)
	return err
}

func (m *Model) Generate(prompt []float32, sources [][]int32, maxNew int) ([][]int32, error) {
	pairs := make([]Pair, len(sources))
	for i, source := range sources {
		pairs[i].Source = source
	}
	return m.Evaluate(adapter.Weights{Prompt: prompt}, pairs, maxNew, make([]float64, len(pairs)))
}

// encoded returns the encoder's output for the pairs, prompt vectors included.
func (m *Model) encoded(prompt []float32, pairs []Pair) (all []float32, err error) {
	for i := range pairs {
		if _, err := m.Logits(adapter.Weights{Prompt: prompt}, pairs[i:i+1]); err != nil {
			return nil, err
		}
		enc := m.net.source.final.Y
		values := make([]float32, enc.Rows()*enc.Cols())
		if err := m.net.Engine.DownloadFloat32(values, enc); err != nil {
			return nil, err
		}
		all = append(all, values...)
	}
	return all, nil
}

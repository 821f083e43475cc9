package llama

import (
	"math"
	"slices"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
)

// PrefixKV returns the value of x.KV for per-layer prompts that fit the model. It computes in
// float64 and needs no engine.
func (c Config) PrefixKV(w nn.Weights, x *adapter.Prefix) ([]float32, error) {
	const limit = adapter.PrefixRMSLimit
	l := &nn.Loader{Weights: w}
	width := 2 * c.kv()
	all := make([]float32, x.Length*c.Layers*width)
	for layer, a := range c.Info().Attention {
		norm := l.Tensor(a.Norm+".weight", c.Dim)
		bias := make([]float32, width)
		k := a.Name + "." + a.Key
		v := a.Name + "." + a.Value
		weight := slices.Concat(l.Tensor(k+".weight", c.kv(), c.Dim), l.Tensor(v+".weight", c.kv(), c.Dim))
		if c.projections(layer)[0].Bias {
			bias = slices.Concat(l.Tensor(k+".bias", c.kv()), l.Tensor(v+".bias", c.kv()))
		}

		var keyNorm []float32
		if c.normalizesQK() {
			keyNorm = l.Tensor(a.Name+".k_norm.weight", c.HeadDim)
		}
		if l.Err != nil {
			return nil, l.Err
		}

		at := slices.IndexFunc(x.Layers, func(p adapter.LayerPrompt) bool { return p.Name == a.Name })
		embeddings := x.Layers[at].Embeddings
		for i := range x.Length {
			row := slices.Clone(embeddings[i*c.Dim:][:c.Dim])
			kv := all[(i*c.Layers+layer)*width:][:width]
			normalize(row, norm, limit*limit, limit)

			for j := range kv {
				sum := float64(bias[j])
				for col, value := range row {
					sum += float64(float64(value) * float64(weight[j*c.Dim+col]))
				}
				kv[j] = float32(sum)
			}

			if keyNorm != nil {
				for h := range c.KVHeads {
					normalize(kv[h*c.HeadDim:][:c.HeadDim], keyNorm, c.Eps, 1)
				}
			}
		}
	}

	return all, nil
}

// normalize replaces x with scale times its RMSNorm.
func normalize(x, weight []float32, eps, scale float64) {
	rms := nn.RMS(x)
	scale /= math.Sqrt(float64(rms*rms) + eps)
	for i, v := range x {
		x[i] = float32(float64(v) * float64(weight[i]) * scale)
	}
}

package optim

import (
	"math"
)

// adamW applies Adam with decoupled weight decay (Loshchilov and Hutter, 2019) to one group, as
// torch.optim.AdamW computes it in float32.
func (c Config) adamW(s State, grad []float32, lr float64) {
	correction1 := 1 - power(c.Beta1, s.Step)
	correction2 := 1 - power(c.Beta2, s.Step)
	// PyTorch computes these scalars in float64 and rounds them when applying them to a tensor.
	decay := float32(1 - float64(lr*c.WeightDecay))
	weight1 := float32(1 - c.Beta1)
	beta2 := float32(c.Beta2)
	weight2 := float32(1 - c.Beta2)
	stepSize := float32(-lr / correction1)
	root2 := float32(math.Sqrt(correction2))
	eps := float32(c.Epsilon)

	params := s.Params[:len(grad)]
	m := s.M[:len(grad)]
	v := s.V[:len(grad)]
	for i, g := range grad {
		m[i] += float32(weight1 * (g - m[i]))
		v[i] = float32(beta2*v[i]) + float32(float32(weight2*g)*g)
		denom := float32(float32(math.Sqrt(float64(v[i])))/root2) + eps
		params[i] = float32(decay*params[i]) + float32(float32(stepSize*m[i])/denom)
	}
}

// power computes x^n by repeated squaring, which, unlike math.Pow, is reproducible across
// platforms.
func power(x float64, n int64) float64 {
	p := 1.0
	for ; n > 0; n >>= 1 {
		if n&1 == 1 {
			p = float64(p * x)
		}
		x = float64(x * x)
	}
	return p
}

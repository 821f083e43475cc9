package prompt

import "fmt"

// Probe is the result of the rank probe on a state (figures 3 and 9 of the paper).
type Probe struct {
	Positive int `json:"positive"` // number of positive diagonal entries of Σ
	Negative int `json:"negative"` // number of negative diagonal entries of Σ
	Rank     int `json:"rank"`     // numerical rank of P
}

// Probed reports whether the method supports [ProbeOf].
func (c Config) Probed() bool {
	m := find(c.Method)
	return m != nil && m.probe != nil
}

// ProbeOf runs the rank probe on params. As in NumPy and PyTorch, the rank counts singular values
// above σ_max·max(e,c)·ε for float32.
func ProbeOf(c Config, params []float32) (Probe, error) {
	if !c.Probed() {
		return Probe{}, fmt.Errorf("prompt: method %q does not support the rank probe", c.Method)
	}
	embeddings, err := Embeddings(c, params)
	if err != nil {
		return Probe{}, err
	}
	return find(c.Method).probe(c, c.split(params), embeddings), nil
}

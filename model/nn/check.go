package nn

import "github.com/dptune/dpt/model/engine"

// Check verifies the names and shapes of the tensors in w without loading them. It returns the same
// errors as New.
func Check(arch Architecture, w Weights) error {
	if c, ok := w.(checker); ok {
		w = &zeroWeights{Weights: w, checker: c}
	}
	_, err := New(shapesOnly{}, arch, w, Options{})
	return err
}

// checker is implemented by Weights that can validate a tensor without reading it.
type checker interface {
	Check(name string, shape ...int) error
}

// zeroWeights validates tensors and returns zeros instead of their contents.
type zeroWeights struct {
	Weights
	checker
	zeros []float32 // sized for the largest tensor so far
}

func (u *zeroWeights) Float32(name string, shape ...int) ([]float32, error) {
	if err := u.Check(name, shape...); err != nil {
		return nil, err
	}
	size := Parameter{Shape: shape}.Size()
	if size > len(u.zeros) {
		u.zeros = make([]float32, size)
	}
	return u.zeros[:size], nil
}

// shapesOnly is an engine that discards weights. Its ops panic.
type shapesOnly struct{ engine.Engine }

func (shapesOnly) NewWorkspace() engine.Workspace                        { return nil }
func (shapesOnly) NewLinear(engine.LinearSpec) (engine.Linear, error)    { return nil, nil }
func (shapesOnly) NewHeads(int, int, []float32) (engine.Heads, error)    { return nil, nil }
func (shapesOnly) NewTable(int, int, []float32) (engine.Table, error)    { return nil, nil }
func (shapesOnly) TableLinear(engine.Table) (engine.Linear, error)       { return nil, nil }
func (shapesOnly) NewNormWeight([]float32) (engine.NormWeight, error)    { return nil, nil }
func (shapesOnly) NewBias(int, int, int, []float32) (engine.Bias, error) { return nil, nil }

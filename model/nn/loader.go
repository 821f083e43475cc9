package nn

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
)

// Loader reads weights into the engine of a Pass. After the first error, its methods return
// placeholders, so a network can load all layers without checking each.
type Loader struct {
	Pass    *Pass
	Weights Weights
	Options Options
	Err     error
}

// Load reads a tensor and converts it with create, which is not called after an error.
func Load[T any](l *Loader, name string, shape []int, create func(values []float32) (T, error)) (loaded T) {
	values := l.Tensor(name, shape...)
	if l.Err != nil {
		return loaded
	}
	loaded, err := create(values)
	l.Fail(name, err)
	return loaded
}

// Tensor reads a tensor.
func (l *Loader) Tensor(name string, shape ...int) (values []float32) {
	if l.Err == nil {
		values, l.Err = l.Weights.Float32(name, shape...)
	}
	return values
}

// Fail records that the engine could not load a tensor, unless err is nil.
func (l *Loader) Fail(name string, err error) {
	if err != nil && l.Err == nil {
		l.Err = fmt.Errorf("load %s: %w", name, err)
	}
}

// Table loads an embedding table.
func (l *Loader) Table(name string, rows, cols int) engine.Table {
	return Load(l, name, []int{rows, cols}, func(w []float32) (engine.Table, error) {
		return l.Pass.Engine.NewTable(rows, cols, w)
	})
}

// RMSNorm loads the weight of a module.
func (l *Loader) RMSNorm(module string, dim int, eps float64) RMSNorm {
	return RMSNorm{Weight: Load(l, module+".weight", []int{dim}, l.Pass.Engine.NewNormWeight), Eps: eps}
}

// Shape describes each of the modules that a Linear fuses.
type Shape struct {
	Out, In int
	Outs    []int // replaces Out if the modules differ in size
	Bias    bool

	SparseInput, SparseGradient bool // see engine.LinearSpec
}

// Linear fuses the weights of modules along the output dimension, and makes the modules available
// to LoRA.
func (l *Loader) Linear(s Shape, modules ...string) *Linear {
	w := &Linear{}
	spec := engine.LinearSpec{In: s.In, SparseInput: s.SparseInput, SparseGradient: s.SparseGradient}
	streamer, streams := l.Pass.Engine.(engine.Streamer)
	var readers []engine.WeightReader
	var bias []float32
	col := 0
	for i, name := range modules {
		if s.Outs != nil {
			s.Out = s.Outs[i]
		}
		if s.Bias {
			bias = append(bias, l.Tensor(name+".bias", s.Out)...)
		}
		if streams {
			readers = append(readers, l.reader(name+".weight", s.Out, s.In))
		} else {
			spec.Weights = append(spec.Weights, l.Tensor(name+".weight", s.Out, s.In))
		}
		if name != "lm_head" {
			l.Pass.lora.modules[name] = &module{w, col, s.Out, s.In, map[int]*lowRank{}}
		}
		col += s.Out
	}

	if streams {
		w.Weight = streamer.StreamLinear(col, s.In, readers)
	} else if l.Err == nil {
		var err error
		w.Weight, err = l.Pass.Engine.NewLinear(spec)
		l.Fail(modules[0]+".weight", err)
	}

	if l.Err == nil && s.Bias {
		var err error
		w.Bias, err = l.Pass.Engine.NewTable(1, len(bias), bias)
		l.Fail(modules[0]+".bias", err)
	}
	return w
}

// reader returns a function that reads a matrix, in blocks if the weights allow. Converting whole matrices
// would allocate the size of the model in every pass.
func (l *Loader) reader(name string, rows, cols int) engine.WeightReader {
	type rowReader interface {
		ReadRows(name string, rows, cols int, use func(values []float32)) error
	}

	return func(use func([]float32)) error {
		if w, ok := l.Weights.(rowReader); ok {
			return w.ReadRows(name, rows, cols, use)
		}
		values, err := l.Weights.Float32(name, rows, cols)
		if err == nil {
			use(values)
		}
		return err
	}
}

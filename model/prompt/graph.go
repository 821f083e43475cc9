package prompt

import (
	"fmt"
	"runtime/debug"
	"slices"
	"sync"

	"gorgonia.org/gorgonia"
	"gorgonia.org/tensor"
)

// Loss runs the frozen backbone. prompt is c×e row-major, a row per virtual
// token, and may be read only until Loss returns. grad is the gradient of loss
// with respect to prompt in the same layout.
type Loss func(prompt []float32) (loss float64, grad []float32, err error)

// Graph computes prompts and gradients for one Config. It is reusable but not safe for concurrent
// use.
type Graph struct {
	cfg      Config
	embed    *program
	backward *program
	upstream *gorgonia.Node // the gradient of the prompt, an input of backward
	prompt   *gorgonia.Node
	grads    gorgonia.Nodes
}

// program is a compiled graph with its input buffers.
type program struct {
	vm     gorgonia.VM
	inputs [][]float32
}

// buildMu serializes graph construction, which updates unsynchronized globals in gorgonia.
var buildMu sync.Mutex

// NewGraph builds and differentiates the graph of cfg.
func NewGraph(cfg Config) (g *Graph, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	defer recoverTo(&err, "build the graph")
	if g, err = newEmbedding(cfg); err != nil {
		return nil, err
	}
	buildMu.Lock()
	defer buildMu.Unlock()
	backward, trained, p, err := build(cfg)
	if err != nil {
		return nil, err
	}
	g.upstream = gorgonia.NewMatrix(p.Graph(), tensor.Float32,
		gorgonia.WithName("dP"), gorgonia.WithShape(cfg.Length, cfg.Dim))
	if g.grads, err = gorgonia.Backpropagate(gorgonia.Nodes{p}, gorgonia.Nodes{g.upstream}, trained); err != nil {
		return nil, fmt.Errorf("prompt: differentiate the graph: %w", err)
	}
	backward.compile(g.grads...)
	g.backward = backward
	return g, nil
}

// newEmbedding builds a forward-only graph.
func newEmbedding(cfg Config) (g *Graph, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	defer recoverTo(&err, "build the graph")
	buildMu.Lock()
	defer buildMu.Unlock()
	g = &Graph{cfg: cfg}
	if g.embed, _, g.prompt, err = build(cfg); err != nil {
		return nil, err
	}
	g.embed.compile(g.prompt)
	return g, nil
}

// Embeddings computes the row-major c×e prompt from params, with one row per virtual token.
func Embeddings(cfg Config, params []float32) ([]float32, error) {
	g, err := newEmbedding(cfg)
	if err != nil {
		return nil, err
	}
	return g.Embeddings(params)
}

// build creates the subgraph that computes P from the trained tensors.
func build(cfg Config) (*program, gorgonia.Nodes, *gorgonia.Node, error) {
	eg := gorgonia.NewGraph()
	prog := &program{}
	var trained gorgonia.Nodes
	for _, t := range cfg.Tensors() {
		shape := t.Shape
		if len(shape) == 1 {
			shape = []int{shape[0], 1}
		}
		trained = append(trained, prog.input(eg, t.Name, shape[0], shape[1]))
	}
	p, err := find(cfg.Method).build(cfg, trained)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("prompt: build %s: %w", cfg.Method, err)
	}
	return prog, trained, p, nil
}

// input adds an input matrix to the graph.
func (p *program) input(g *gorgonia.ExprGraph, name string, rows, cols int) *gorgonia.Node {
	backing := make([]float32, rows*cols)
	p.inputs = append(p.inputs, backing)
	return gorgonia.NewMatrix(g, tensor.Float32, gorgonia.WithName(name), gorgonia.WithShape(rows, cols),
		gorgonia.WithValue(tensor.New(tensor.WithShape(rows, cols), tensor.WithBacking(backing))))
}

// compile prepares only the nodes on which the outputs depend.
func (p *program) compile(outputs ...*gorgonia.Node) {
	p.vm = gorgonia.NewTapeMachine(outputs[0].Graph().ExactSubgraphRoots(outputs...))
}

// run computes the graph on the given flat parameters.
func (p *program) run(params []float32) error {
	for _, in := range p.inputs {
		params = params[copy(in, params):]
	}
	defer p.vm.Reset()
	return p.vm.RunAll()
}

// Embeddings returns the prompt, c×e row-major: a row per virtual token.
func (g *Graph) Embeddings(params []float32) (rows []float32, err error) {
	if err := g.check(params); err != nil {
		return nil, err
	}
	defer recoverTo(&err, "compute P")
	if err := g.embed.run(params); err != nil {
		return nil, fmt.Errorf("prompt: compute P: %w", err)
	}
	p, err := floats(g.prompt.Value(), g.cfg.Dim*g.cfg.Length)
	return slices.Clone(p), err
}

// Gradient computes the prompt from params, calls loss once, and returns the loss and the result of
// Backward. Errors and panics in loss are returned as errors.
func (g *Graph) Gradient(params []float32, loss Loss) (value float64, grad []float32, err error) {
	rows, err := g.Embeddings(params)
	if err != nil {
		return 0, nil, err
	}
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("prompt: the loss function panicked: %v\n%s", r, debug.Stack())
		}
	}()
	if value, grad, err = loss(rows); err != nil {
		return 0, nil, fmt.Errorf("prompt: compute the gradient: %w", err)
	}
	grad, err = g.Backward(params, grad)
	return value, grad, err
}

// Backward returns a newly allocated gradient with respect to params, given the row-major c×e
// gradient with respect to their Embeddings.
func (g *Graph) Backward(params, upstream []float32) (grad []float32, err error) {
	if err := g.check(params); err != nil {
		return nil, err
	}
	c, e := g.cfg.Length, g.cfg.Dim
	if len(upstream) != c*e {
		return nil, fmt.Errorf("prompt: got a gradient of %d elements, want %d (%d×%d)", len(upstream), c*e, c, e)
	}
	defer recoverTo(&err, "compute the gradient")
	if err := gorgonia.Let(g.upstream, tensor.New(tensor.WithShape(c, e), tensor.WithBacking(upstream))); err != nil {
		return nil, fmt.Errorf("prompt: bind the gradient: %w", err)
	}
	if err := g.backward.run(params); err != nil {
		return nil, fmt.Errorf("prompt: compute the gradient: %w", err)
	}
	grad = make([]float32, 0, len(params))
	for i, t := range g.cfg.Tensors() {
		d, err := floats(g.grads[i].Value(), t.Size())
		if err != nil {
			return nil, fmt.Errorf("prompt: gradient of %s: %w", t.Name, err)
		}
		grad = append(grad, d...)
	}
	return grad, nil
}

func (g *Graph) check(params []float32) error {
	if want := g.cfg.Size(); len(params) != want {
		return fmt.Errorf("prompt: %d parameters, want %d for %+v", len(params), want, g.cfg)
	}
	return nil
}

// recoverTo turns a panic, which is how gorgonia reports some errors, into an
// error.
func recoverTo(err *error, doing string) {
	if r := recover(); r != nil {
		*err = fmt.Errorf("prompt: %s: gorgonia panicked: %v", doing, r)
	}
}

package prompt

import (
	"fmt"
	"slices"
	"strings"

	"gorgonia.org/gorgonia"
)

// Method describes a prompt parameterization: its trainable tensors, their initialization, and the
// graph that computes P.
type Method struct {
	Name    string // identifier in settings and files
	Title   string // display name in tables and figures
	Summary string // short description for help text

	// DefaultInit is the initialization that the method's authors use.
	DefaultInit string
	// Inits lists the supported initializations, as Init constants.
	Inits []string

	// Bottleneck describes the inner dimension; nil if the method has none.
	Bottleneck *Bottleneck

	// tensors lists the trained tensors; Config.Tensors fills in their offsets.
	tensors func(c Config) []Tensor
	// build computes Pᵀ (c×e) from one matrix per tensor. Vectors have shape n×1.
	build func(c Config, trained gorgonia.Nodes) (*gorgonia.Node, error)
	// initialize fills the parameters, given one slice per tensor.
	initialize func(c Config, s Initializer, params [][]float32) error
	// check, if set, validates method-specific size constraints.
	check func(c Config) error
	// probe, if set, analyzes the parameters and the resulting c×e prompt.
	probe func(c Config, params [][]float32, rows []float32) Probe
}

// HasFactors reports whether the method trains low-rank factors. Such a method gets the same recipes
// as DPT, and supports Muon and per-layer prompts.
func (m Method) HasFactors() bool {
	tensors := m.tensors(Config{Dim: 1, Length: 1, Bottleneck: 1})
	return slices.ContainsFunc(tensors, func(t Tensor) bool { return t.Factor })
}

// Bottleneck describes a method's inner dimension, Config.Bottleneck.
type Bottleneck struct {
	Meaning     string // description for help text
	DefaultText string // description of Default for help text

	// Default returns the authors' choice for a length×dim prompt.
	Default func(dim, length int) int

	// Detect reads the bottleneck size from this tensor and axis.
	tensor string
	axis   int
}

// Methods lists the methods in the order in which the paper's tables and figures show them. Do not
// sort it in place.
var Methods = []*Method{&promptTuning, &residual, &decomposed, &rankProbe}

// Names returns the names of the methods, sorted.
func Names() []string {
	var names []string
	for _, m := range Methods {
		names = append(names, m.Name)
	}
	slices.Sort(names)
	return names
}

// Lookup returns the named method.
func Lookup(name string) (Method, error) {
	m := find(name)
	if m == nil {
		return Method{}, fmt.Errorf("unknown method %q, want one of %s", name, strings.Join(Names(), ", "))
	}
	return *m, nil
}

// find returns the named method, or nil.
func find(name string) *Method {
	for _, m := range Methods {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// DefaultBottleneck returns a method's default inner dimension for a length×dim prompt, or 0 if it
// has none.
func DefaultBottleneck(method string, dim, length int) int {
	if m := find(method); m != nil && m.Bottleneck != nil {
		return m.Bottleneck.Default(dim, length)
	}
	return 0
}

// fixed returns a constant default.
func fixed(n int) func(int, int) int { return func(int, int) int { return n } }

package prompt

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/model/checkpoint"
)

// rowsTensor names the embeddings in prompt files, and the tensor of methods that train them
// directly.
const rowsTensor = "prompt"

// File converts params to a saveable prompt that holds both the embeddings and the trained tensors.
func (c Config) File(params []float32, metadata map[string]string) (checkpoint.Adapter, error) {
	rows, err := Embeddings(c, params)
	if err != nil {
		return checkpoint.Adapter{}, err
	}
	p := checkpoint.Adapter{Length: c.Length, Dim: c.Dim, Embeddings: rows, Metadata: metadata}
	for _, t := range c.Tensors() {
		if t.Name != rowsTensor {
			data := params[t.Offset : t.Offset+t.Size()]
			p.Factors = append(p.Factors, checkpoint.Factor{Name: t.Name, Shape: t.Shape, Data: data})
		}
	}
	slices.SortFunc(p.Factors, func(a, b checkpoint.Factor) int { return strings.Compare(a.Name, b.Name) })
	return p, nil
}

// FromFile finds the method whose tensors a prompt file holds, and returns its
// configuration and parameters. A file with embeddings alone is "pt". It returns
// false if no method has the file's factors.
func FromFile(p checkpoint.Adapter) (c Config, params []float32, ok bool) {
	shapes := map[string][]int{}
	for _, f := range p.Factors {
		shapes[f.Name] = f.Shape
	}
	if len(shapes) == 0 {
		shapes[rowsTensor] = []int{p.Length, p.Dim}
	}
	if c, ok = detect(p.Dim, p.Length, shapes); !ok {
		return c, nil, false
	}
	for _, t := range c.Tensors() {
		data := p.Embeddings
		if f, ok := p.Factor(t.Name); ok {
			data = f.Data
		}
		params = append(params, data...)
	}
	return c, params, true
}

// InitFromFile returns initial parameters from a saved prompt. If its method and sizes match c, its
// parameters are used unchanged. Otherwise its embeddings are passed to Init.
func (c Config) InitFromFile(p checkpoint.Adapter, s Initializer) ([]float32, error) {
	if p.Dim != c.Dim || p.Length != c.Length {
		return nil, fmt.Errorf("prompt is [%d %d], want [%d %d] (prompt length, d_model)",
			p.Length, p.Dim, c.Length, c.Dim)
	}
	have, params, ok := FromFile(p)
	if ok && have == c {
		return params, nil
	}
	if ok && have.Method == c.Method {
		return nil, fmt.Errorf("prompt of method %s has bottleneck %d, want %d",
			c.Method, have.Bottleneck, c.Bottleneck)
	}
	s.Rows = p.Embeddings
	return c.Init(s)
}

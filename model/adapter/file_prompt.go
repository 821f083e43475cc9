package adapter

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/model/prompt"
)

// PromptFile converts params to a saveable prompt that holds both the embeddings and the trained
// tensors.
func PromptFile(c prompt.Config, params []float32, metadata map[string]string) (File, error) {
	rows, err := prompt.Embeddings(c, params)
	if err != nil {
		return File{}, err
	}

	p := File{Length: c.Length, Dim: c.Dim, Embeddings: rows, Metadata: metadata}
	for _, t := range c.Tensors() {
		if t.Name != tensorPrompt {
			data := params[t.Offset : t.Offset+t.Size()]
			p.Factors = append(p.Factors, Factor{Name: t.Name, Shape: t.Shape, Data: data})
		}
	}

	slices.SortFunc(p.Factors, func(a, b Factor) int { return strings.Compare(a.Name, b.Name) })
	return p, nil
}

// Prompt finds the method whose tensors a prompt file holds, and returns its
// configuration and parameters. A file with embeddings alone is "pt". It returns
// false if no method has the file's factors.
func (p File) Prompt() (c prompt.Config, params []float32, ok bool) {
	shapes := map[string][]int{}
	for _, f := range p.Factors {
		shapes[f.Name] = f.Shape
	}

	if len(shapes) == 0 {
		shapes[tensorPrompt] = []int{p.Length, p.Dim}
	}
	c, ok = prompt.Detect(p.Dim, p.Length, shapes)
	if !ok {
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

// initFromFile returns initial parameters from a saved prompt. If its method and sizes match c, its
// parameters are used unchanged. Otherwise its embeddings are passed to Init.
func initFromFile(c prompt.Config, p File, s prompt.Initializer) ([]float32, error) {
	if p.Dim != c.Dim || p.Length != c.Length {
		return nil, fmt.Errorf("prompt is [%d %d], want [%d %d] (prompt length, d_model)",
			p.Length, p.Dim, c.Length, c.Dim)
	}

	have, params, ok := p.Prompt()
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

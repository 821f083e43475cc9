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
	embeddings, err := prompt.Embeddings(c, params)
	if err != nil {
		return File{}, err
	}

	file := File{Length: c.Length, Dim: c.Dim, Embeddings: embeddings, Metadata: metadata}
	for _, t := range c.Tensors() {
		if t.Name != tensorPrompt {
			data := params[t.Offset : t.Offset+t.Size()]
			file.Factors = append(file.Factors, Factor{Name: t.Name, Shape: t.Shape, Data: data})
		}
	}

	slices.SortFunc(file.Factors, func(a, b Factor) int { return strings.Compare(a.Name, b.Name) })
	return file, nil
}

// Prompt returns the configuration and the parameters of a prompt file. Its method is the one that
// the metadata names, or else the first with such tensors. A file with embeddings alone is "pt".
// Prompt returns false if the method is unknown or has other tensors.
func (file File) Prompt() (c prompt.Config, params []float32, ok bool) {
	shapes := map[string][]int{}
	for _, f := range file.Factors {
		shapes[f.Name] = f.Shape
	}

	method := file.Metadata[MethodKey]
	if len(shapes) == 0 {
		method = prompt.PT
		shapes[tensorPrompt] = []int{file.Length, file.Dim}
	}
	c, ok = prompt.Detect(method, file.Dim, file.Length, shapes)
	if !ok {
		return c, nil, false
	}

	for _, t := range c.Tensors() {
		data := file.Embeddings
		if f, ok := file.Factor(t.Name); ok {
			data = f.Data
		}
		params = append(params, data...)
	}

	return c, params, true
}

// initFromFile returns initial parameters from a saved prompt. If its method and sizes match c, its
// parameters are used unchanged. Otherwise its embeddings are passed to Init.
func initFromFile(c prompt.Config, file File, s prompt.Initializer) ([]float32, error) {
	if file.Dim != c.Dim || file.Length != c.Length {
		return nil, fmt.Errorf("prompt is [%d %d], want [%d %d] (prompt length, d_model); "+
			"omit the length to use its own",
			file.Length, file.Dim, c.Length, c.Dim)
	}

	have, params, ok := file.Prompt()
	if ok && have == c {
		return params, nil
	}
	if ok && have.Method == c.Method {
		return nil, fmt.Errorf("prompt of method %s has bottleneck %d, want %d",
			c.Method, have.Bottleneck, c.Bottleneck)
	}

	s.Embeddings = file.Embeddings
	return c.Init(s)
}

package adapter

import (
	"fmt"
	"math"
	"slices"

	"github.com/dptune/dpt/model/prompt"
)

// checkFactors returns an error if a valid file's prompts are not those that its factors give.
// Inference reads the former and training the latter, so an edit of only one would be ignored.
func (file File) checkFactors() error {
	elements := 0
	for _, f := range file.Factors {
		elements += len(f.Data)
	}
	// The file is untrusted, and so must not choose the time of a read. The limit is four times the cost
	// of the paper's largest bottleneck.
	if elements == 0 || elements*max(file.Length, file.Prefix.Len()) > 4*maxMatmul {
		return nil
	}

	if file.Prefix == nil {
		return file.checkProduct("the prompt")
	}
	for _, l := range file.Prefix.Layers {
		if err := file.Layer(l.Name).checkProduct("the prompt of " + l.Name); err != nil {
			return err
		}
	}
	return nil
}

// checkProduct is checkFactors for one prompt, which what names.
func (file File) checkProduct(what string) error {
	c, params, known := file.Prompt()
	if !known || c.Length*c.Bottleneck > maxEmbeddings {
		return nil
	}
	want, err := prompt.Embeddings(c, params)
	if err != nil {
		return err
	}

	var distance, norm float64
	for i, got := range file.Embeddings {
		difference := float64(got) - float64(want[i])
		distance += float64(difference * difference)
		norm += float64(float64(got) * float64(got))
	}

	tolerance := 1e-4 // Another program may sum in another order.
	if isHalfPrecision(params) || isHalfPrecision(file.Embeddings) {
		tolerance = 0.02
	}
	if distance <= tolerance*tolerance*norm {
		return nil
	}
	return fmt.Errorf("%s differs by %.2f%% from the one that its factors give; recompute it after an edit of the "+
		"factors, or remove them after an edit of the prompt", what, 100*math.Sqrt(distance/norm))
}

// isHalfPrecision reports whether all values may have been rounded to float16 or bfloat16.
func isHalfPrecision(values []float32) bool {
	const lostBits = 1<<13 - 1
	return !slices.ContainsFunc(values, func(v float32) bool { return math.Float32bits(v)&lostBits != 0 })
}

package serving

import (
	"fmt"
	"slices"
	"weak"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/prompt"
)

// Adapter is a trained adapter, ready for inference. It is immutable. To save memory, it stores a
// soft prompt as its trained factors if they are smaller than the embeddings.
type Adapter struct {
	length, dim int
	config      prompt.Config
	params      []float32 // trained parameters; nil if weights holds the prompt
	weights     adapter.Weights
}

// NewAdapter validates and copies an adapter. It shares all tensors except the prompt, and they
// must not change.
func NewAdapter(file adapter.File) (*Adapter, error) {
	if err := file.Validate(); err != nil {
		return nil, err
	}

	a := &Adapter{length: file.Length, dim: file.Dim, weights: file.Weights()}
	if config, params, ok := file.Prompt(); ok && len(params) < len(file.Embeddings) {
		// The stored embeddings are authoritative, so use the factors only if they reproduce them
		// exactly.
		if vectors, err := prompt.Embeddings(config, params); err == nil && slices.Equal(vectors, file.Embeddings) {
			a.config = config
			a.params = slices.Clone(params) // Clone drops excess capacity.
			a.weights.Prompt = nil
			return a, nil
		}
	}

	a.weights.Prompt = slices.Clone(file.Embeddings)
	return a, nil
}

// Length returns the number of virtual tokens.
func (a *Adapter) Length() int { return a.length }

// Dim returns the embedding size.
func (a *Adapter) Dim() int { return a.dim }

// embeddings returns the prompt vectors, which the caller must not change.
func (a *Adapter) embeddings() ([]float32, error) {
	if a.params == nil {
		return a.weights.Prompt, nil
	}
	vectors, err := prompt.Embeddings(a.config, a.params)
	if err != nil {
		return nil, fmt.Errorf("compute prompt embeddings: %w", err)
	}
	return vectors, nil
}

// cacheBytes is the capacity of the embedding cache.
const cacheBytes = 32 << 20

// cache is an LRU cache of prompt embeddings. Its keys are weak, so replaced adapters can be
// garbage collected. It is not safe for concurrent use.
type cache struct {
	entries map[weak.Pointer[Adapter]]*cached
	bytes   int
	uses    int
}

type cached struct {
	vectors []float32
	used    int // value of cache.uses at the last use
}

// get returns the embeddings of a.
func (c *cache) get(a *Adapter) ([]float32, error) {
	if a.params == nil {
		return a.weights.Prompt, nil
	}

	c.uses++
	key := weak.Make(a)
	if e := c.entries[key]; e != nil {
		e.used = c.uses
		return e.vectors, nil
	}

	vectors, err := a.embeddings()
	if err != nil {
		return nil, err
	}

	c.makeRoom(4 * len(vectors))
	if c.entries == nil {
		c.entries = map[weak.Pointer[Adapter]]*cached{}
	}
	c.entries[key] = &cached{vectors, c.uses}
	c.bytes += 4 * len(vectors)

	return vectors, nil
}

// makeRoom removes the entries of collected adapters, then evicts least recently used entries until
// bytes more fit.
func (c *cache) makeRoom(bytes int) {
	drop := func(key weak.Pointer[Adapter]) {
		c.bytes -= 4 * len(c.entries[key].vectors)
		delete(c.entries, key)
	}

	for key := range c.entries {
		if key.Value() == nil {
			drop(key)
		}
	}

	for len(c.entries) > 0 && c.bytes+bytes > cacheBytes {
		var oldest weak.Pointer[Adapter]
		used := c.uses
		for key, e := range c.entries {
			if e.used < used {
				oldest = key
				used = e.used
			}
		}
		drop(oldest)
	}
}

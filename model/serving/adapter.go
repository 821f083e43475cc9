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

	p := &Adapter{length: file.Length, dim: file.Dim, weights: file.Weights()}
	if config, params, ok := file.Prompt(); ok && len(params) < len(file.Embeddings) {
		// The stored embeddings are authoritative, so use the factors only if they reproduce them
		// exactly.
		if rows, err := prompt.Embeddings(config, params); err == nil && slices.Equal(rows, file.Embeddings) {
			p.config = config
			p.params = slices.Clone(params) // Clone drops excess capacity.
			p.weights.Prompt = nil
			return p, nil
		}
	}

	p.weights.Prompt = slices.Clone(file.Embeddings)
	return p, nil
}

// Length returns the number of virtual tokens.
func (p *Adapter) Length() int { return p.length }

// Dim returns the embedding size.
func (p *Adapter) Dim() int { return p.dim }

// embeddings returns the prompt's rows, which the caller must not change.
func (p *Adapter) embeddings() ([]float32, error) {
	if p.params == nil {
		return p.weights.Prompt, nil
	}
	rows, err := prompt.Embeddings(p.config, p.params)
	if err != nil {
		return nil, fmt.Errorf("compute prompt embeddings: %w", err)
	}
	return rows, nil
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
	rows []float32
	used int // value of cache.uses at the last use
}

// get returns the embeddings of p.
func (c *cache) get(p *Adapter) ([]float32, error) {
	if p.params == nil {
		return p.weights.Prompt, nil
	}

	c.uses++
	key := weak.Make(p)
	if e := c.entries[key]; e != nil {
		e.used = c.uses
		return e.rows, nil
	}

	rows, err := p.embeddings()
	if err != nil {
		return nil, err
	}

	c.makeRoom(4 * len(rows))
	if c.entries == nil {
		c.entries = map[weak.Pointer[Adapter]]*cached{}
	}
	c.entries[key] = &cached{rows, c.uses}
	c.bytes += 4 * len(rows)

	return rows, nil
}

// makeRoom removes the entries of collected adapters, then evicts least recently used entries until
// bytes more fit.
func (c *cache) makeRoom(bytes int) {
	drop := func(key weak.Pointer[Adapter]) {
		c.bytes -= 4 * len(c.entries[key].rows)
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

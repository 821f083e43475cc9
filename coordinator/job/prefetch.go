package job

import (
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset/sampler"
	"github.com/dptune/dpt/internal/parallel"
)

// Grouping by length needs the tokens of a whole window of batches before the first of them. The
// planner therefore tokenizes one batch of the next window per step, and keeps the tokens until
// they are planned. Every step then costs the same, and an example is tokenized once per epoch.

// maxCachedTokens bounds the cache to 32 MB. Examples that do not fit are tokenized twice.
const maxCachedTokens = 8 << 20

// tokenCache holds tokenized training examples by their index. It never changes a batch.
type tokenCache struct {
	examples map[int]encoded
	tokens   int // tokens exceeds limit by at most one example.
	limit    int
	step     ids.Step // step is the one that was planned last.
}

func (c *tokenCache) full() bool { return c.tokens >= c.limit }

// put caches example i if there is room.
func (c *tokenCache) put(i int, e encoded) {
	if _, cached := c.examples[i]; !cached && !c.full() {
		c.examples[i] = e
		c.tokens += e.size()
	}
}

// seek empties the cache unless step t follows the last one, as its examples would stay unused.
func (c *tokenCache) seek(t ids.Step) {
	if t != c.step+1 {
		clear(c.examples)
		c.tokens = 0
	}
	c.step = t
}

// exampleTokens is the memory of a tokenized example apart from its tokens, in units of a token.
const exampleTokens = 48

// size returns the memory of an example in units of a token.
func (e encoded) size() int { return exampleTokens + len(e.id)/4 + cap(e.Source) + cap(e.Target) }

// groupByLength makes the planner group its batches, with a cache of up to cacheTokens.
func (p *planner) groupByLength(seed uint64, cacheTokens int) {
	p.cache = tokenCache{examples: map[int]encoded{}, limit: cacheTokens}
	length := func(i int) int {
		e := p.fetch(i)
		return len(e.Source) + len(e.Target)
	}
	p.sampler = sampler.GroupByLength(p.sampler, length, p.microBatch, seed)
}

// fetch returns example i, and caches it if there is room.
func (p *planner) fetch(i int) encoded {
	if e, ok := p.cache.examples[i]; ok {
		return e
	}

	e := encode(p.example(i))
	p.cache.put(i, e)
	return e
}

// take returns the examples at the indices, and evicts them from the cache.
func (p *planner) take(indices []int) []encoded {
	examples := p.encodeAll(indices)
	for _, i := range indices {
		if e, ok := p.cache.examples[i]; ok {
			delete(p.cache.examples, i)
			p.cache.tokens -= e.size()
		}
	}
	return examples
}

// elementsPerByte is the work of tokenizing a byte, in the unit of parallel.Parts.
const elementsPerByte = 16

// encodeAll returns the examples at the indices. It tokenizes those that are not cached on several cores,
// because one core is too slow for a few fast GPUs.
func (p *planner) encodeAll(indices []int) []encoded {
	examples := make([]encoded, len(indices))
	var missing []func()
	bytes := 0
	for k, i := range indices {
		if e, ok := p.cache.examples[i]; ok {
			examples[k] = e
			continue
		}
		e, o := p.example(i)
		bytes += len(e.Source)
		missing = append(missing, func() { examples[k] = encode(e, o) })
	}

	parallel.Ranges(len(missing), elementsPerByte*bytes, func(lo, hi int) {
		for _, tokenize := range missing[lo:hi] {
			tokenize()
		}
	})
	return examples
}

// prefetch does step t's share of tokenizing the next window.
func (p *planner) prefetch(t ids.Step) {
	grouped, ok := p.sampler.(*sampler.LengthGrouped)
	if !ok || p.cache.full() {
		return
	}
	upcoming := grouped.Upcoming(int64(t) - 1)
	for k, e := range p.encodeAll(upcoming) {
		p.cache.put(upcoming[k], e)
	}
}

package job

import (
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset/sampler"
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
	if !p.cache.full() {
		p.cache.examples[i] = e
		p.cache.tokens += e.size()
	}
	return e
}

// take returns example i, and evicts it from the cache.
func (p *planner) take(i int) encoded {
	e, ok := p.cache.examples[i]
	if !ok {
		return encode(p.example(i))
	}

	delete(p.cache.examples, i)
	p.cache.tokens -= e.size()
	return e
}

// prefetch does step t's share of tokenizing the next window.
func (p *planner) prefetch(t ids.Step) {
	grouped, ok := p.sampler.(*sampler.LengthGrouped)
	if !ok {
		return
	}
	for _, i := range grouped.Upcoming(int64(t) - 1) {
		if !p.cache.full() {
			p.fetch(i)
		}
	}
}

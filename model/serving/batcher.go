package serving

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/dptune/dpt/model"
)

// Backend runs batched inference with multiple prompts. [*model.Backbone] implements it.
type Backend interface {
	Infer(prompts [][]float32, queries []model.Query) ([]model.Reply, error)
}

// Query is an inference request: targets to score, text to generate, or both.
type Query struct {
	Prompt  *Prompt       // nil runs the model without a prompt
	Source  []int32       // ends with </s>
	Targets [][]int32     // sequences to score; each ends with </s>
	MaxNew  int           // maximum number of tokens to generate
	Search  *model.Search // nil selects greedy decoding
}

// tokens estimates the cost of the query in tokens.
func (q Query) tokens() int {
	n := len(q.Source) + q.MaxNew
	if q.Search != nil {
		n += (q.Search.Beams - 1) * q.MaxNew
	}
	if q.Prompt != nil {
		n += q.Prompt.length
	}
	for _, t := range q.Targets {
		n += len(t)
	}
	return n
}

// Limits configures a Batcher. Zero fields take their defaults.
type Limits struct {
	Waiting int // maximum queue length; default 1024
	Batch   int // maximum queries per batch; default 64
	Tokens  int // maximum tokens per batch, including prompts; a single query may exceed it; default 32768
}

// Errors returned by [Batcher.Infer].
var (
	ErrBusy   = errors.New("the request queue is full; try again later")
	ErrClosed = errors.New("the server is stopping")
)

// Batch holds the statistics of one executed batch.
type Batch struct {
	Queries int
	Prompts int           // number of distinct prompts
	Took    time.Duration // execution time
	Waited  time.Duration // queueing time of the oldest query
}

// Batcher groups queries into batches in FIFO order. Clients often send a new query as soon as they
// get a reply, so after each batch it waits briefly for the same number of queries to arrive. It is
// safe for concurrent use.
type Batcher struct {
	backend Backend
	limits  Limits
	observe func(Batch)
	cache   cache // This field and the next two belong to the run goroutine.
	expect  int   // batch size to wait for
	until   time.Time
	ended   chan struct{}

	mu      sync.Mutex
	changed *sync.Cond // signals changes to waiting or closed
	waiting []*pending
	closed  bool
}

// pending is a queued or running query.
type pending struct {
	Query
	ctx   context.Context
	since time.Time
	reply model.Reply
	err   error
	done  chan struct{} // closed once reply or err is set
}

// New starts a Batcher, which has exclusive use of the backend until Close returns. If observe is
// not nil, it is called after each batch.
func New(backend Backend, limits Limits, observe func(Batch)) *Batcher {
	for _, l := range []struct {
		value   *int
		initial int
	}{{&limits.Waiting, 1024}, {&limits.Batch, 64}, {&limits.Tokens, 32768}} {
		if *l.value == 0 {
			*l.value = l.initial
		}
	}
	b := &Batcher{backend: backend, limits: limits, observe: observe, ended: make(chan struct{})}
	b.changed = sync.NewCond(&b.mu)
	go b.run()
	return b
}

// Infer enqueues the queries atomically and returns their replies in order. It returns ErrBusy if
// they do not fit in the queue, and ErrClosed after Close. Canceling ctx drops queries that have
// not started.
func (b *Batcher) Infer(ctx context.Context, queries ...Query) ([]model.Reply, error) {
	list := make([]*pending, len(queries))
	for i, q := range queries {
		list[i] = &pending{Query: q, ctx: ctx, since: time.Now(), done: make(chan struct{})}
	}
	if err := b.enqueue(list); err != nil {
		return nil, err
	}
	replies := make([]model.Reply, len(list))
	for i, p := range list {
		select {
		case <-p.done:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		if p.err != nil {
			if len(list) > 1 {
				return nil, fmt.Errorf("input %d: %w", i, p.err)
			}
			return nil, p.err
		}
		replies[i] = p.reply
	}
	return replies, nil
}

func (b *Batcher) enqueue(list []*pending) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.closed:
		return ErrClosed
	case len(b.waiting)+len(list) > b.limits.Waiting:
		return ErrBusy
	}
	b.waiting = append(b.waiting, list...)
	b.changed.Signal()
	return nil
}

// Waiting returns the queue length.
func (b *Batcher) Waiting() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.waiting)
}

// Close rejects new queries and waits for queued ones to finish. It does not close the backend.
func (b *Batcher) Close() {
	b.mu.Lock()
	b.closed = true
	b.changed.Signal()
	b.mu.Unlock()
	<-b.ended
}

func (b *Batcher) run() {
	defer close(b.ended)
	for {
		batch := b.next()
		if batch == nil {
			return
		}
		began := time.Now()
		prompts := b.execute(batch)
		took := time.Since(began)
		if b.observe != nil {
			b.observe(Batch{len(batch), prompts, took, began.Sub(batch[0].since)})
		}
		b.expect, b.until = b.Waiting()+len(batch), time.Now().Add(batchDelay(took))
		for _, p := range batch {
			close(p.done)
		}
	}
}

// batchDelay returns how long to wait for more queries, given the previous batch's duration.
func batchDelay(took time.Duration) time.Duration { return min(took/32, 100*time.Millisecond) }

// awaitOthers waits until the expected number of queries is queued or the batch delay expires. The
// caller must hold b.mu.
func (b *Batcher) awaitOthers() {
	moment := time.Until(b.until)
	if moment <= 0 {
		return
	}
	over := false
	timer := time.AfterFunc(moment, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		over = true
		b.changed.Signal()
	})
	defer timer.Stop()
	for !over && !b.closed && len(b.waiting) < min(b.expect, b.limits.Batch) {
		b.changed.Wait()
	}
	b.until = time.Time{}
}

// next blocks until it can dequeue a batch. It returns nil once the Batcher is closed and drained.
func (b *Batcher) next() (batch []*pending) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		if len(b.waiting) > 0 {
			b.awaitOthers()
		}
		tokens, taken := 0, 0
		for _, p := range b.waiting {
			if p.ctx.Err() == nil {
				n := p.tokens()
				if len(batch) == b.limits.Batch || len(batch) > 0 && tokens+n > b.limits.Tokens {
					break
				}
				tokens += n
				batch = append(batch, p)
			}
			taken++
		}
		clear(b.waiting[:taken]) // Allow garbage collection.
		b.waiting = b.waiting[taken:]
		if len(batch) > 0 || b.closed {
			return batch
		}
		b.changed.Wait()
	}
}

// execute runs a batch and returns its number of distinct prompts. A failing query does not fail
// the others.
func (b *Batcher) execute(batch []*pending) (prompts int) {
	var rows [][]float32
	var queries []model.Query
	var asked []*pending
	index := map[*Prompt]int{}
	for _, p := range batch {
		at, ok := index[p.Prompt]
		if !ok {
			embeddings, err := b.cache.get(p.Prompt)
			if err != nil {
				p.err = err
				continue
			}
			at = len(rows)
			index[p.Prompt], rows = at, append(rows, embeddings)
		}
		asked = append(asked, p)
		queries = append(queries, model.Query{
			Prompt:  at,
			Source:  p.Source,
			Targets: p.Targets,
			MaxNew:  p.MaxNew,
			Search:  p.Search,
		})
		if q := &queries[len(queries)-1]; p.Prompt != nil {
			q.LoRA, q.Head = p.Prompt.lora, p.Prompt.head
		}
	}
	replies, err := b.backend.Infer(rows, queries)
	for i, p := range asked {
		if err == nil {
			p.reply = replies[i]
			continue
		}
		if len(asked) == 1 {
			p.err = err
			break
		}
		alone, err := b.backend.Infer(rows, queries[i:i+1])
		if p.err = err; err == nil {
			p.reply = alone[0]
		}
	}
	return len(rows)
}

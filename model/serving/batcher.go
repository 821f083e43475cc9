package serving

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
)

// Query is an inference request: targets to score, text to generate, or both.
type Query struct {
	Adapter *Adapter      // nil runs the model without an adapter
	Source  []int32       // ends with </s>
	Targets [][]int32     // sequences to score; each ends with </s>
	MaxNew  int           // maximum number of tokens to generate
	Search  *model.Search // nil selects greedy decoding

	// Stop, if set, receives the output whenever it grows, and ends generation by returning true.
	// It runs on the scheduler's goroutine, so it must not block.
	Stop func(output []int32) bool
}

// Limits configures a Batcher. Zero fields take their defaults.
type Limits struct {
	Waiting int // maximum number of queries that have not started; default 1024
	Batch   int // maximum queries per step; default 64, or 256 on a GPU
}

// maxTargets bounds the number of losses in the replies to one request.
const maxTargets = 1 << 17

// Errors returned by [Batcher.Infer].
var (
	ErrBusy     = errors.New("the request queue is full; try again later")
	ErrClosed   = errors.New("the server is stopping")
	ErrTooLarge = errors.New("the request is too large")
)

// Batch holds the statistics of one step.
type Batch struct {
	Queries  int
	Adapters int           // number of distinct adapters
	Took     time.Duration // execution time, including the steps that preempted it
	Waited   time.Duration // longest time since one of its requests arrived or last advanced
}

// Batcher runs concurrent requests with continuous batching. It is safe for concurrent use.
type Batcher struct {
	session *nn.Session
	limits  Limits
	waiting atomic.Int64
	ended   chan struct{}
	failed  chan error

	cacheMu sync.Mutex
	cache   cache

	mu      sync.Mutex
	changed *sync.Cond // signals changes to arrived or closed
	arrived []*request // requests that the scheduler has not seen
	closed  bool
}

// request is one call of Stream. The scheduler owns it until it closes updates.
type request struct {
	ctx     context.Context
	pending []*task // unfinished queries; those that have started come first
	since   time.Time
	running bool // whether it is part of a step in progress
	alone   bool // whether its steps exclude other requests, after a shared step failed
	err     error
	updates chan update // has room for every token if the caller streams, and is unbuffered otherwise
}

// task is a query and its progress.
type task struct {
	*nn.Sequence
	query   Query
	request *request
	index   int
	sent    int // length of the output that was last reported
}

type update struct {
	index  int
	output []int32
}

// New starts a Batcher, which has exclusive use of the backbone until Close returns. If observe is
// not nil, it is called after each step. It fails if the device has no room for the KV cache.
func New(backbone *model.Backbone, limits Limits, observe func(Batch)) (*Batcher, error) {
	session, err := backbone.NewSession()
	if err != nil {
		return nil, fmt.Errorf("allocate the KV cache: %w", err)
	}

	size := stepSizeOf(session)
	limits = Limits{Waiting: cmp.Or(limits.Waiting, 1024), Batch: cmp.Or(limits.Batch, size.queries)}
	b := &Batcher{session: session, limits: limits, ended: make(chan struct{}), failed: make(chan error, 1)}
	b.changed = sync.NewCond(&b.mu)
	go func() {
		defer close(b.ended)
		s := &scheduler{batcher: b, session: b.session, observe: observe}
		s.run()
	}()
	return b, nil
}

// Failed delivers an error that has destroyed the GPU's context. Every later request fails too, and
// only a new process can use the GPU again.
func (b *Batcher) Failed() <-chan error { return b.failed }

// CheckSize returns ErrTooLarge if no request can have that many queries with that many targets or
// classes each. Callers can use it before they tokenize a request.
func (b *Batcher) CheckSize(queries, targets int) error {
	if queries > b.limits.Waiting {
		return fmt.Errorf("%w: got %d inputs, want at most the queue limit of %d; split the request",
			ErrTooLarge, queries, b.limits.Waiting)
	}
	if queries*targets > maxTargets {
		return fmt.Errorf("%w: got %d inputs with %d targets or labels each, want at most %d pairs; split the request",
			ErrTooLarge, queries, targets, maxTargets)
	}
	return nil
}

// Infer runs the queries as one request and returns their replies in order. It returns ErrTooLarge
// if they can never run, ErrBusy if they do not fit in the queue now, and ErrClosed after Close.
// Canceling ctx stops the work at the next layer, or after a step that other requests share. A
// panic in the model fails only the request that causes it.
func (b *Batcher) Infer(ctx context.Context, queries ...Query) ([]model.Reply, error) {
	return b.Stream(ctx, queries, nil)
}

// Stream is like Infer, and calls progress on the caller's goroutine whenever the output of query i
// grows. A slow callback does not delay inference.
func (b *Batcher) Stream(
	ctx context.Context, queries []Query, progress func(i int, output []int32),
) ([]model.Reply, error) {
	r := &request{ctx: ctx, since: time.Now()}
	tokens := 0
	for i, q := range queries {
		err := b.CheckSize(len(queries), len(q.Targets))
		if err != nil {
			return nil, err
		}

		seq, err := b.newSequence(q)
		if err != nil {
			return nil, fmt.Errorf("input %d: %w", i, err)
		}

		r.pending = append(r.pending, &task{Sequence: seq, query: q, request: r, index: i})
		if progress != nil {
			tokens += q.MaxNew
		}
	}

	r.updates = make(chan update, tokens)
	tasks := slices.Clone(r.pending)
	if err := b.enqueue(r); err != nil {
		return nil, err
	}

	open := true
	for open {
		var u update
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case u, open = <-r.updates:
			if open {
				progress(u.index, u.output)
			}
		}
	}

	if r.err != nil {
		return nil, r.err
	}

	replies := make([]model.Reply, len(queries))
	for i, t := range tasks {
		replies[i] = t.Reply
	}
	return replies, nil
}

// weights returns the tensors of an adapter, which may be nil.
func (b *Batcher) weights(a *Adapter) (w adapter.Weights, err error) {
	if a == nil {
		return adapter.Weights{}, nil
	}
	b.cacheMu.Lock()
	defer b.cacheMu.Unlock()
	w = a.weights
	w.Prompt, err = b.cache.get(a)
	return w, err
}

func (b *Batcher) newSequence(q Query) (*nn.Sequence, error) {
	w, err := b.weights(q.Adapter)
	if err != nil {
		return nil, err
	}

	query := model.Query{Adapter: w, Source: q.Source, Targets: q.Targets, MaxNew: q.MaxNew, Search: q.Search}
	seq, err := b.session.NewSequence(query)
	if errors.Is(err, nn.ErrTooLarge) {
		err = fmt.Errorf("%w: %w; use fewer tokens or beams, or give the server more memory", ErrTooLarge, err)
	}
	return seq, err
}

func (b *Batcher) enqueue(r *request) error {
	b.mu.Lock()
	defer b.mu.Unlock()

	// A single query may overflow the queue, so that one large request cannot lock out all others.
	limit := b.limits.Waiting
	if len(r.pending) == 1 {
		limit += limit / 8
	}

	switch {
	case b.closed:
		return ErrClosed
	case b.Waiting()+len(r.pending) > limit:
		return ErrBusy
	}

	b.waiting.Add(int64(len(r.pending)))
	b.arrived = append(b.arrived, r)
	b.changed.Signal()
	return nil
}

// dequeue returns the new requests. If wait is set, it returns none only after Close.
func (b *Batcher) dequeue(wait bool) (arrived []*request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for wait && len(b.arrived) == 0 && !b.closed {
		b.changed.Wait()
	}
	arrived = b.arrived
	b.arrived = nil
	return arrived
}

// Waiting returns the number of queries that have not started.
func (b *Batcher) Waiting() int { return int(b.waiting.Load()) }

// Close rejects new queries and waits for queued ones to finish. It does not close the backbone.
func (b *Batcher) Close() {
	b.mu.Lock()
	b.closed = true
	b.changed.Signal()
	b.mu.Unlock()
	<-b.ended
}

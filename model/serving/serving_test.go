package serving

import (
	"errors"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"weak"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/modeltest"
	"github.com/dptune/dpt/model/prompt"
)

func open(t *testing.T) *model.Backbone {
	t.Helper()
	b, err := model.Open(modeltest.Dir(t), model.Options{Threads: 1, MaxMemory: 16 << 20})
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.Close() })
	return b
}

// files are adapter files of several methods.
func files(t *testing.T, n int) []adapter.File {
	t.Helper()
	list := make([]adapter.File, n)
	for i := range list {
		method := []string{"dpt", "pt"}[i%2]
		c := prompt.Config{Method: method, Dim: modeltest.DModel, Length: 3 + i%3}
		if method == "dpt" {
			c.Bottleneck = 2
		}
		params, err := c.Init(prompt.Initializer{Seed: uint64(i + 1), Std: 0.7})
		require.NoError(t, err)
		list[i], err = adapter.PromptFile(c, params, nil)
		require.NoError(t, err)
	}

	return list
}

func TestAdapterIsLossless(t *testing.T) {
	for i, file := range files(t, 4) {
		p, err := NewAdapter(file)
		require.NoError(t, err)
		assert.Equalf(t, p.params != nil, i%2 == 0, "adapter %d: holds factors", i)

		rows, err := p.embeddings()
		require.NoErrorf(t, err, "adapter %d", i)
		assert.Equalf(t, file.Embeddings, rows, "adapter %d: other embeddings than the file's", i)

		if i > 0 {
			continue
		}
		// Embeddings that were rounded differently elsewhere are preserved.
		file.Embeddings = slices.Clone(file.Embeddings)
		file.Embeddings[5] = math.Nextafter32(file.Embeddings[5], 9)
		p, err = NewAdapter(file)
		require.NoError(t, err)
		rows, err = p.embeddings()
		require.NoError(t, err, "embeddings of another machine change")
		assert.Equal(t, file.Embeddings, rows, "embeddings of another machine change")
	}
}

// TestCache checks the size limit, LRU eviction and weak keys.
func TestCache(t *testing.T) {
	c := prompt.Config{Method: "dpt", Dim: 4096, Length: 256, Bottleneck: 1}
	var cache cache
	adapters := make([]*Adapter, cacheBytes/(4*c.Dim*c.Length)+2)
	for i := range adapters {
		params, err := c.Init(prompt.Initializer{Seed: uint64(i), Std: 0.5})
		require.NoError(t, err)
		adapters[i] = &Adapter{length: c.Length, dim: c.Dim, config: c, params: params}
		for _, p := range []*Adapter{adapters[0], adapters[i]} {
			want, _ := p.embeddings()
			rows, err := cache.get(p)
			require.NoErrorf(t, err, "adapter %d", i)
			require.Equalf(t, want, rows, "adapter %d: other embeddings than its own", i)
		}
	}

	has := func(i int) bool { return cache.entries[weak.Make(adapters[i])] != nil }
	last := len(adapters) - 1
	assert.LessOrEqual(t, cache.bytes, cacheBytes)
	assert.Len(t, cache.entries, last-1)
	assert.True(t, has(0), "a recently used adapter was evicted")
	assert.False(t, has(1), "the least recently used adapter was kept")
	assert.False(t, has(2), "the second least recently used adapter was kept")
	assert.True(t, has(last), "the newest adapter was evicted")

	kept := adapters[0]
	clear(adapters)
	runtime.GC()
	cache.makeRoom(0)
	assert.Len(t, cache.entries, 1)
	assert.Equal(t, 4*c.Dim*c.Length, cache.bytes)

	runtime.KeepAlive(kept)
}

// Concurrent queries must be bitwise identical to sequential ones.
func TestConcurrentQueries(t *testing.T) {
	backbone := open(t)
	list := files(t, 5)
	for _, layers := range []string{adapter.LayersAll, adapter.LayersDecoder} {
		o := adapter.Options{Method: "dpt", PromptLength: 3, Bottleneck: 4, PromptLayers: layers, InitStd: 3}
		a, err := o.Build(backbone.Base(), nil, 0)
		require.NoError(t, err)
		params, errInit := a.Init(o, adapter.Start{})
		file, err := a.File(params, nil)
		require.NoError(t, errors.Join(errInit, err))
		list = append(list, file)
	}

	type question struct {
		Query
		file adapter.File
	}

	r := rand.New(rand.NewPCG(1, 2))
	ids := func(n int) []int32 {
		x := make([]int32, n)
		for i := range x {
			x[i] = 3 + r.Int32N(200)
		}
		return append(x, 1)
	}

	adapters := make([]*Adapter, len(list))
	for i := range list {
		var err error
		adapters[i], err = NewAdapter(list[i])
		require.NoError(t, err)
	}

	questions := make([]question, 40)
	want := make([]model.Reply, len(questions))
	for i := range questions {
		at := r.IntN(len(list))
		q := Query{Adapter: adapters[at], Source: ids(1 + r.IntN(20)), MaxNew: r.IntN(5)}
		for range r.IntN(3) {
			q.Targets = append(q.Targets, ids(2))
		}
		questions[i] = question{q, list[at]}
		replies, err := backbone.Infer(
			[]model.Query{{Adapter: list[at].Weights(), Source: q.Source, Targets: q.Targets, MaxNew: q.MaxNew}})
		require.NoError(t, err)
		want[i] = replies[0]
	}

	observed := 0
	b := newBatcher(t, backbone, Limits{Batch: 7}, func(p Batch) {
		observed += p.Queries
		assert.GreaterOrEqual(t, p.Queries, 1)
		assert.LessOrEqual(t, p.Queries, 7)
		assert.LessOrEqual(t, p.Adapters, len(list))
	})

	var asking sync.WaitGroup
	for i, q := range questions {
		asking.Go(func() {
			got, err := b.Infer(t.Context(), q.Query)
			if assert.NoErrorf(t, err, "query %d", i) {
				assert.Emptyf(t, cmp.Diff(want[i].Output, got[0].Output, cmpopts.EquateEmpty()), "query %d", i)
				assert.Emptyf(t, cmp.Diff(want[i].Losses, got[0].Losses, cmpopts.EquateEmpty()), "query %d", i)
			}
		})
	}

	asking.Wait()
	b.Close()
	assert.GreaterOrEqualf(t, observed, len(questions), "%d queries were observed", observed)

	_, err := b.Infer(t.Context(), questions[0].Query)
	assert.ErrorIs(t, err, ErrClosed, "after Close")
}

func newBatcher(t testing.TB, backbone *model.Backbone, limits Limits, observe func(Batch)) *Batcher {
	b, err := New(backbone, limits, observe)
	require.NoError(t, err)
	return b
}

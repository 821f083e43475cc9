package serving

import (
	"flag"
	"math"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/prompt"
)

// benchShape is the model of the benchmarks, with random weights.
var benchShape = flag.String("shape", "t5-small", "`SHAPE` of the benchmarks' model, such as t5-base")

// benchAdapters are adapters of 100 virtual tokens as Decomposed Prompt Tuning trains them.
func benchAdapters(b *testing.B, n, dim int) []*Adapter {
	b.Helper()
	c := prompt.Config{Method: "dpt", Dim: dim, Length: 100, Bottleneck: 10}
	list := make([]*Adapter, n)
	for i := range list {
		params, err := c.Init(prompt.Initializer{Seed: uint64(i), Std: 0.5})
		require.NoError(b, err)
		file, err := adapter.PromptFile(c, params, nil)
		require.NoError(b, err)
		list[i], err = NewAdapter(file)
		require.NoError(b, err)
	}

	return list
}

// BenchmarkMixedPass compares a batch of 64 queries for one adapter with one for 64 adapters. Each
// query has 60 tokens and three labels. It reports the fastest pass to reduce noise.
func BenchmarkMixedPass(b *testing.B) {
	backbone, err := model.OpenRandom(*benchShape, 1, model.Options{})
	require.NoError(b, err)
	defer backbone.Close()

	const queries = 64
	adapters := benchAdapters(b, queries, backbone.Dim())
	batcher := newBatcher(b, backbone, Limits{}, nil)
	defer batcher.Close()

	pass := func(different int) time.Duration {
		batch := make([]Query, queries)
		for i := range batch {
			source := make([]int32, 60)
			for j := range source {
				source[j] = int32(5 + (i*61+j*7)%30000)
			}
			labels := [][]int32{{10, 1}, {11, 1}, {12, 1}}
			batch[i] = Query{Adapter: adapters[i%different], Source: source, Targets: labels}
		}

		began := time.Now()
		_, err := batcher.Infer(b.Context(), batch...)
		require.NoError(b, err)
		return time.Since(began)
	}

	one := time.Duration(math.MaxInt64)
	mixed := time.Duration(math.MaxInt64)
	for b.Loop() {
		one, mixed = min(one, pass(1)), min(mixed, pass(queries))
	}

	b.ReportMetric(one.Seconds(), "s/one-adapter")
	b.ReportMetric(mixed.Seconds(), "s/64-adapters")
	b.ReportMetric(mixed.Seconds()/one.Seconds(), "mixed/one")
}

// BenchmarkPromptMemory reports the bytes that an adapter of T5-Base's shape keeps.
func BenchmarkPromptMemory(b *testing.B) {
	const n = 1000
	for b.Loop() {
		before := heap()
		list := benchAdapters(b, n, 768)
		b.ReportMetric(float64(heap()-before)/n, "B/adapter")
		runtime.KeepAlive(list)
	}
}

// heap is the memory in use after a collection.
func heap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

//go:build gpu && cgo

package model

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/engine/cuda/emulated"
)

// everySearch returns greedy decoding and a query for each kind of search, for one source.
func everySearch(source []int32, maxNew int) []Query {
	queries := []Query{{Source: source, MaxNew: maxNew}}
	for _, change := range []func(s *Search){
		func(s *Search) { s.NoRepeatNGramSize = new(1) },
		func(s *Search) { s.RepetitionPenalty = new(1.5) },
		func(s *Search) { s.Beams = 3 },
		func(s *Search) { s.Beams, s.RepetitionPenalty = 2, new(1.5) },
		func(s *Search) { s.Sample, s.TopK = true, 0 },
		func(s *Search) { s.Sample, s.TopK, s.TopP, s.RepetitionPenalty = true, 9, 0.9, new(1.5) },
	} {
		s := DefaultSearch()
		s.MinNewTokens = new(maxNew)
		change(&s)
		queries = append(queries, Query{Source: source, MaxNew: maxNew, Search: &s})
	}
	return queries
}

// A step of any searches downloads twice and reorders all beams together, and finds the CPU's tokens.
func TestGPUSearches(t *testing.T) {
	emulated.Use(t, noCublasLt)
	const steps = 4
	for _, name := range []string{"v11", "decoders/llama"} {
		t.Run(name, func(t *testing.T) {
			dir := "parity/testdata/" + name
			queries := append(everySearch([]int32{5, 9, 7, 3}, steps), everySearch([]int32{6, 8}, steps)...)
			want, err := openWith(t, dir, Options{Device: CPU, Engine: "portable"}).Infer(queries)
			require.NoError(t, err)

			gpu := openWith(t, dir, Options{Device: GPU(0), DType: f32})
			var got []Reply
			infer := func(queries []Query) emulated.Counts {
				return steadyCounts(t, func() (err error) {
					got, err = gpu.Infer(queries)
					return err
				})
			}

			counts := infer(queries)
			assert.Equal(t, want, got)
			assert.Equal(t, 2*steps, counts.Synchronizations)

			layers := len(gpu.Base().Attention)
			greedy := infer(queries[:1])
			assert.LessOrEqual(t, counts.Launches["scatter"], greedy.Launches["scatter"]+steps*layers)
		})
	}
}

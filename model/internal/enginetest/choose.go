package enginetest

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/engine"
)

// choose returns the candidates of each row.
func choose(t *testing.T, e engine.Engine, logits []float32, rows ...engine.Choice) (result [][]engine.Candidate) {
	t.Helper()
	total := 0
	for _, c := range rows {
		total += c.Candidates()
	}
	all := make([]engine.Candidate, total)
	x := upload(e, e.NewWorkspace(), engine.Wide, logits, len(rows), len(logits)/len(rows))
	require.NoError(t, e.Choose(all, x, rows))

	for _, c := range rows {
		if c.Draw != nil {
			all[0].Logit = 0
		}
		result = append(result, all[:c.Candidates()])
		all = all[c.Candidates():]
	}
	return result
}

func (s *suite) candidates(t *testing.T) {
	e := s.engine(t, 2)
	logits := []float32{1, 3, 3, -2, 7, 0}
	got := choose(t, e, slices.Repeat(logits, 2),
		engine.Choice{Best: 3},
		engine.Choice{Best: 4, Forbidden: []int32{4}, Penalized: []int32{3, 1}})
	assert.Equal(t, []engine.Candidate{{Column: 4, Logit: 7}, {Column: 1, Logit: 3}, {Column: 2, Logit: 3}}, got[0])

	got[1][3].Column = 0 // It is arbitrary.
	assert.Equal(t, []engine.Candidate{
		{Column: 2, Logit: 3}, {Column: 0, Logit: 1}, {Column: 5}, {Logit: math.Inf(-1)},
		{Column: 3, Logit: -2}, {Column: 1, Logit: 3},
	}, got[1])

	logits[5] = float32(math.NaN())
	draw := &engine.Draw{Penalty: 1, Temperature: 1, TopP: 1}
	for _, row := range choose(t, e, slices.Repeat(logits, 2), engine.Choice{Best: 2}, engine.Choice{Draw: draw}) {
		assert.EqualValues(t, -1, row[0].Column, "a row with a NaN")
	}
}

// Each of these draws has only one possible result.
func (s *suite) extremeDraws(t *testing.T) {
	e := s.engine(t, 2)
	inf := float32(math.Inf(1))
	for name, c := range map[string]struct {
		logits    []float32
		draw      engine.Draw
		forbidden []int32
	}{
		"a tiny temperature": {[]float32{1, 2, 3, -1}, engine.Draw{Temperature: 1e-300, TopP: 1}, nil},
		"a huge temperature": {[]float32{1, 2, 3, -1}, engine.Draw{Temperature: 1e300, TopK: 1, TopP: 1}, nil},
		"a tiny top_p":       {[]float32{1, 2, 3, -1}, engine.Draw{Temperature: 1, TopP: 1e-300}, nil},
		"negative logits":    {[]float32{-3, -2, -1, -9}, engine.Draw{Temperature: 9, TopK: 1, TopP: 1}, nil},
		"an infinite logit":  {[]float32{1, 2, inf, -1}, engine.Draw{Temperature: 1, TopP: 0.9}, nil},
		"fewer than top_k":   {[]float32{1, 2, 0, 5}, engine.Draw{Temperature: 1, TopK: 3, TopP: 1}, []int32{0, 1, 3}},
	} {
		var rows []engine.Choice
		for seed := range uint64(8) {
			draw := c.draw
			draw.Penalty = 1
			draw.Seed = seed
			rows = append(rows, engine.Choice{Draw: &draw, Forbidden: c.forbidden})
		}
		for _, row := range choose(t, e, slices.Repeat(c.logits, len(rows)), rows...) {
			assert.EqualValues(t, 2, row[0].Column, name)
		}
	}
}

// The vocabulary needs several warps, and ends in a partial vector.
func (s *suite) choicesLikeTheReference(t *testing.T) {
	const vocabulary = 1203
	r := rand.New(rand.NewPCG(5, 5))
	var rows []engine.Choice
	for i := range 30 {
		var columns []int32
		for _, column := range r.Perm(vocabulary)[:400] {
			columns = append(columns, int32(column))
		}
		c := engine.Choice{Best: 1 + i%9, Forbidden: columns[:i], Penalized: columns[i : i+i%3*150]}
		if i%5 != 0 {
			c.Draw = &engine.Draw{
				Penalty: 1.5, Temperature: 0.3 + r.Float64(), TopK: []int{0, 50, 2, 5000}[i%4],
				TopP: []float64{1, 0.9, 0.3}[r.IntN(3)], Seed: r.Uint64(),
			}
		}
		rows = append(rows, c)
	}

	logits := random(r, len(rows)*vocabulary)
	assert.Equal(t, choose(t, reference(t), logits, rows...), choose(t, s.engine(t, 3), logits, rows...))
}

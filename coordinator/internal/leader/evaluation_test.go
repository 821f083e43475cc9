package leader

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"

	"github.com/dptune/dpt/coordinator/internal/tracker"
)

func TestChunkCount(t *testing.T) {
	for _, c := range []struct{ examples, workers, want int }{
		{56, 1, 4},
		{56, 3, 6},
		{56, 16, 16},
		{5, 16, 5},
		{277, 16, 32},
		{10_000, 15, 625},
		{10_000, 16, 625},
	} {
		assert.Equal(t, c.want, chunkCount(c.examples, c.workers), "%+v", c)
	}
}

func TestSmallEvaluationUsesEveryWorker(t *testing.T) {
	f := newFleetWithExamples(t, 4, 14)
	e := f.leader.run.eval

	var shares [][2]int
	for _, w := range f.sessions {
		for _, chunk := range e.awaitedFrom(w) {
			from, to := e.bounds(chunk)
			shares = append(shares, [2]int{from, to})
		}
		assert.Len(t, e.awaitedFrom(w), 1)
	}
	assert.ElementsMatch(t, [][2]int{{0, 3}, {3, 7}, {7, 10}, {10, 14}}, shares)
}

func TestLateChunkIsReassignedAfterCachedResults(t *testing.T) {
	f := newFleetWithExamples(t, 2, 2)
	idle := f.sessions[0]
	e := f.leader.run.eval
	e.markCached(idle, &coordpb.CachedEvaluation{Chunks: []int32{0}})
	f.answerChunk(idle)

	late := &e.chunks[1].holders[0]
	late.since = late.since.Add(-2 * stragglerGrace)
	e.evaluate()
	assert.Equal(t, []int{1}, e.awaitedFrom(idle))
}

func TestLateSpareEvaluatesNoMore(t *testing.T) {
	f := newEvaluatingFleet(t, 2)
	f.connect(2, f.ready("n"))
	spare := f.sessions[2]
	e := f.leader.run.eval
	require.Contains(t, e.evaluators(), spare)

	f.answerChunk(f.sessions[0])
	e.release(f.sessions[1])
	e.sendChunk(spare, 1)
	e.chunks[1].holders[0].since = time.Now().Add(-time.Hour)
	e.reassignLateChunks(nil, nil)
	assert.NotContains(t, e.evaluators(), spare)
}

// awaitedFrom returns the missing chunks that w holds.
func (e *evaluation) awaitedFrom(w *tracker.Worker) (chunks []int) {
	for i, h := range e.chunks {
		if !h.accepted && h.holder(w) >= 0 {
			chunks = append(chunks, i)
		}
	}
	return chunks
}

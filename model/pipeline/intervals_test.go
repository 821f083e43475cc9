package pipeline

import (
	"fmt"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset"
)

// BenchmarkIntervalsOfAnEvaluation reports the time of the intervals of 10,000 rows, in percent of that
// of their evaluation. The goal is below 10. Every real model is far slower than the embedded one.
func BenchmarkIntervalsOfAnEvaluation(b *testing.B) {
	task, err := dataset.NewTask(dataset.TaskConfig{
		Name: "t", Source: "{x}", Answer: "y", Labels: []dataset.Label{{Data: "yes"}, {Data: "no"}},
	})
	require.NoError(b, err)
	var rows []byte
	for i := range 10_000 {
		rows = fmt.Appendf(rows, `{"x": "is row %d even?", "y": %q}`+"\n", i, []string{"yes", "no"}[i%2])
	}
	split, err := dataset.Load(fstest.MapFS{"val.jsonl": {Data: rows}}, task, "val", dataset.DPT)
	require.NoError(b, err)
	p, err := Open(b.Context(), Config{})
	require.NoError(b, err)
	defer p.Close()

	var evaluating, resampling time.Duration
	for b.Loop() {
		start := time.Now()
		e, err := p.Evaluate(b.Context(), split)
		require.NoError(b, err)
		evaluating += time.Since(start)

		start = time.Now()
		e.Tally.Intervals()
		resampling += time.Since(start)
	}
	b.ReportMetric(100*resampling.Seconds()/evaluating.Seconds(), "%")
}

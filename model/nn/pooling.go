package nn

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
)

// pool returns the mean [Dim] of the last n rows of a span of hidden, which excludes the prompt.
func (m *Model) pool(hidden engine.Tensor, span engine.Span, n int) ([]float64, error) {
	d := m.info.Dim
	rows, err := m.pass.fetch(m.pass.Batch.View(hidden, span.Start+span.Len-n, n, 0, d))
	if err != nil {
		return nil, fmt.Errorf("encoder output: %w", err)
	}
	mean := make([]float64, d)
	for i := range n {
		for j, v := range rows[i*d : (i+1)*d] {
			mean[j] += v
		}
	}
	for j := range mean {
		mean[j] /= float64(n)
	}
	return mean, nil
}

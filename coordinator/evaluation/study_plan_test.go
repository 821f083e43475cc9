package evaluation

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset"
)

func TestEveryTaskOfAMixtureNeedsTheWantedMetric(t *testing.T) {
	s := Study{Rows: Config{Metrics: []string{"f1_macro"}}}
	spec := job.Spec{Task: "cb,rte"}
	known := sweep.Scores{Tally: dataset.Tally{{}}, Metrics: dataset.Metrics{{Name: "cb.f1_macro"}}}
	assert.False(t, s.isComplete(known, spec))

	known.Metrics = append(known.Metrics, dataset.Metric{Name: "rte.f1_macro"})
	assert.True(t, s.isComplete(known, spec))
}

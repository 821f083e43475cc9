package worker

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestPlanOfUnsupportedKindIsRejected(t *testing.T) {
	for kind, want := range map[coordpb.StepKind]string{
		coordpb.StepKind_STEP_KIND_FIT: "the adapter has no head to fit",
		7:                              "unknown kind 7",
	} {
		p := planOf(1)
		p.Kind = kind
		_, err := newTestTrainer(1).step(t.Context(), stepIO{}, p)
		assert.ErrorContains(t, err, want)
	}
}

// Audits compare digests, so they must cover the features.
func TestDigestCoversFeatures(t *testing.T) {
	a := &contribution{features: []float32{1, 2}}
	b := &contribution{features: []float32{1, 3}}
	assert.NotEqual(t, a.digest(0), b.digest(0))
}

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

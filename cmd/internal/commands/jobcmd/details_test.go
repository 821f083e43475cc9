package jobcmd

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestStepsOverrideTheDescribedEpochs(t *testing.T) {
	for spec, want := range map[string]string{
		`{"epochs":100,"steps":10,"steps_per_epoch":8}`:    "1.25",
		`{"epochs":100,"steps":12345,"steps_per_epoch":1}`: "12345",
	} {
		settings, err := effectiveSettings(&coordpb.Job{Spec: []byte(spec)})
		require.NoError(t, err)
		assert.Equal(t, want, string(settings["epochs"]))
	}
}

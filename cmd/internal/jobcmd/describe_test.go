package jobcmd

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestStepsOverrideTheDescribedEpochs(t *testing.T) {
	j := &coordpb.Job{Spec: []byte(`{"epochs":100,"steps":10,"steps_per_epoch":8}`)}
	settings, err := effectiveSettings(j)
	require.NoError(t, err)
	assert.Equal(t, "1.25", string(settings["epochs"]))
}

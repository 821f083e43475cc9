package job_test

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
)

func TestInspectModel(t *testing.T) {
	for name, want := range map[string]job.Family{"encoders/bert": job.Encoder, "decoders/llama": job.Decoder} {
		description, err := job.InspectModel("../../model/parity/testdata/" + name)
		require.NoError(t, err)
		assert.Equal(t, want, description.Family)
		assert.Positive(t, description.Dim)
		assert.Len(t, description.LoRATargets, 2)
	}

	unknown := t.TempDir()
	testutil.WriteFile(t, filepath.Join(unknown, "config.json"), []byte(`{"model_type": "mamba"}`))
	_, err := job.InspectModel(unknown)
	assert.ErrorContains(t, err, "mamba")
}

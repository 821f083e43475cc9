package model_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/checkpoint"
)

// A coordinator parses the config of a hub model in its own process.
func TestConfigFilesAreBounded(t *testing.T) {
	const config = `{"model_type": "bert", "vocab_size": 16, "hidden_size": 4, "num_attention_heads": 1}`
	dense := t.TempDir() + "/model.safetensors"
	weight := checkpoint.F32("linear.weight", []int{4, 4}, make([]float32, 16))
	require.NoError(t, checkpoint.Write(dense, []checkpoint.Tensor{weight}, nil))

	read := func(config string, denseModules int) error {
		const module = `{"type": "sentence_transformers.models.%s", "path": %q}`
		modules := fmt.Sprintf("["+module+","+module, "Transformer", "", "Pooling", "1_Pooling") +
			strings.Repeat(fmt.Sprintf(","+module, "Dense", "2_Dense"), denseModules) + "]"
		_, err := model.ReadArchitectureFS(fstest.MapFS{
			"config.json":               {Data: []byte(config)},
			"modules.json":              {Data: []byte(modules)},
			"1_Pooling/config.json":     {Data: []byte("{}")},
			"2_Dense/config.json":       {Data: []byte(`{"in_features": 4, "out_features": 4, "bias": false}`)},
			"2_Dense/model.safetensors": {Data: testutil.ReadFile(t, dense)},
		})
		return err
	}

	require.NoError(t, read(config, 1))
	assert.ErrorContains(t, read(config, 2), `repeats the directory "2_Dense"`)
	assert.ErrorContains(t, read(config+strings.Repeat(" ", 4<<20), 1), "want at most 4194304")
}

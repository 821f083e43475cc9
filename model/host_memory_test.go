package model

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/checkpoint"
)

func TestWarnsOfWeightsThatExceedTheMemory(t *testing.T) {
	for _, name := range []string{"v10", "encoders/bert", "decoders/llama"} {
		dir := filepath.Join("parity/testdata", name)
		ckpt, err := checkpoint.OpenModel(dir)
		require.NoError(t, err)
		defer ckpt.Close()
		arch, err := Inspect(ckpt)
		require.NoError(t, err)
		file, err := os.Stat(filepath.Join(dir, "model.safetensors"))
		require.NoError(t, err)

		logWith := func(available int64) string {
			var log strings.Builder
			opt := Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}
			warnIfTooLarge(ckpt, Describe(arch, ckpt), opt, available)
			return log.String()
		}
		assert.Contains(t, logWith(file.Size()/2), "exceed the available memory", name)
		assert.Empty(t, logWith(2*file.Size()), name) // A checkpoint may have half precision.
	}
}

package adapter

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/checkpoint"
)

func TestShapesAreBounded(t *testing.T) {
	type shapes = map[string][2]int
	for _, c := range []struct {
		shapes shapes
		config string
		want   string
	}{
		{shapes{"A": {100_000, 1}, "B": {1, 100_000}}, "", "too large"},
		{shapes{"A": {100_000, 1}, "B": {1, 1000}}, "", "too large"},
		{shapes{"A": {4096, 65}, "B": {65, 4096}}, "", "too large"},
		{shapes{"A": {1 << 30, 0}, "B": {0, 1 << 30}}, "", "want a matrix"},
		{shapes{"prompt": {MaxPromptLength + 1, 1}}, "", "4097 virtual tokens"},
		{shapes{"a.prompt": {MaxPromptLength + 1, 1}}, "", "4097 virtual tokens"},
		{shapes{"a.prompt": {2, 4}, "b.prompt": {4, 2}, "c.prompt": {2, 4}}, "", "as in the other layers"},
		{shapes{strings.Repeat("a", 300): {1, 1}}, "", "at most 256 bytes"},
		{nil, `{"peft_type": "LORA", "target_modules": "` + strings.Repeat("a{0,999}", 9) + `"}`, "too long"},
		{nil, strings.Repeat(" ", maxMetadata+1), "too large"},
	} {
		dir := t.TempDir()
		var tensors []checkpoint.Tensor
		for name, s := range c.shapes {
			tensors = append(tensors, checkpoint.F32(name, s[:], make([]float32, s[0]*s[1])))
		}
		require.NoError(t, checkpoint.Write(filepath.Join(dir, adapterWeights), tensors, nil))
		if c.config != "" {
			testutil.WriteFile(t, filepath.Join(dir, adapterConfig), []byte(c.config))
		}
		_, err := Read(dir)
		assert.ErrorContainsf(t, err, c.want, "%v", c.shapes)
	}
}

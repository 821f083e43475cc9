package t5

import (
	"fmt"
	"strings"

	"github.com/dptune/dpt/model/nn"
)

// Shapes returns the names that Shape accepts.
func Shapes() []string {
	return []string{
		"t5-small", "t5-base", "t5-large", "t5-3b",
		"t5-v1_1-small", "t5-v1_1-base", "t5-v1_1-large", "t5-v1_1-xl",
	}
}

// Shape returns the architecture of the published checkpoint of that name.
func Shape(name string) (Config, error) {
	c := Config{
		ModelType: "t5", VocabSize: 32128, DKV: 64, RelativeBuckets: 32, RelativeDistance: 128, LayerNormEpsilon: 1e-6,
		ScaleOutput: true, EOSTokenIDs: []int32{1},
	}
	size := strings.TrimPrefix(name, "t5-")
	size, isV11 := strings.CutPrefix(size, "v1_1-")
	if isV11 {
		c.GatedGELU = true
		c.ScaleOutput = false
	}

	switch {
	case name == size: // A name without a prefix is rejected below.
	case size == "small" && c.GatedGELU:
		c.DModel = 512
		c.DFF = 1024
		c.NumHeads = 6
		c.NumLayers = 8
	case size == "small":
		c.DModel = 512
		c.DFF = 2048
		c.NumHeads = 8
		c.NumLayers = 6
	case size == "base":
		c.DModel = 768
		c.DFF = 3072
		c.NumHeads = 12
		c.NumLayers = 12
	case size == "large":
		c.DModel = 1024
		c.DFF = 4096
		c.NumHeads = 16
		c.NumLayers = 24
	case size == "3b" && !c.GatedGELU:
		c.DModel = 1024
		c.DFF = 16384
		c.NumHeads = 32
		c.NumLayers = 24
		c.DKV = 128
	case size == "xl" && c.GatedGELU:
		c.DModel = 2048
		c.DFF = 5120
		c.NumHeads = 32
		c.NumLayers = 24
	}

	if c.DModel == 0 {
		return Config{}, fmt.Errorf("shape %s, want one of %s", name, strings.Join(Shapes(), ", "))
	}
	if c.GatedGELU && (size == "base" || size == "large") {
		c.DFF = c.DFF * 2 / 3 // Rounding up to a multiple of 256 gives 2048 for base and 2816 for large.
		c.DFF = (c.DFF + 255) / 256 * 256
	}

	c.NumDecoderLayers = c.NumLayers
	return c, nil
}

// StepFLOPs returns the nominal matmul FLOPs of a forward and backward pass with a prompt of the
// given length. It assumes frozen weights, saved attention probabilities, no padding and no other
// optimizations.
func (c Config) StepFLOPs(rows int, pairs []nn.Pair) float64 {
	d := float64(c.DModel)
	inner := float64(c.inner())
	f := float64(c.DFF)
	ff := 2 * d * f
	if c.gated() {
		ff = 3 * d * f
	}

	var macs float64
	for _, p := range pairs {
		n := float64(rows + len(p.Source))
		t := float64(len(p.Target))
		// A linear layer has one matmul per direction. Attention has two forward and four backward.
		encoder := 2*n*(4*d*inner+ff) + 6*n*n*inner
		decoder := 2*t*(6*d*inner+ff) + 2*n*2*d*inner + 6*t*t*inner + 6*t*n*inner
		macs += float64(c.NumLayers)*encoder + float64(c.NumDecoderLayers)*decoder + 2*t*d*float64(c.VocabSize)
	}

	return 2 * macs
}

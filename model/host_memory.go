package model

import (
	"cmp"

	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/nn"
)

// warnIfTooLarge warns if a CPU engine's copy of the weights exceeds the available bytes, because the
// kernel kills a process without an explanation. It is no error, because swap or reclaimed page cache
// may make up the rest.
func warnIfTooLarge(ckpt *checkpoint.Model, info nn.Info, opt Options, available int64) {
	// Only some architectures count their parameters. A checkpoint may repeat its tied embeddings.
	parameters := cmp.Or(int64(info.Parameters), countElements(ckpt))
	weights := 4 * parameters
	if opt.DType == bf16 {
		weights = 2 * parameters
	}

	if weights > available {
		opt.logger().Warn("the model's weights exceed the available memory, so this process may be killed; raise "+
			"the memory limit, or use a smaller model",
			"model", ckpt.Name(), "weights", format.Bytes(weights), "available", format.Bytes(available))
	}
}

// countElements returns the total size of a checkpoint's tensors.
func countElements(ckpt *checkpoint.Model) (total int64) {
	for _, name := range ckpt.Names() {
		elements := int64(1)
		for _, size := range ckpt.Shape(name) {
			elements *= int64(size)
		}
		total += elements
	}
	return total
}

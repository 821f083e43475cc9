package adapter

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model/checkpoint"
)

// MaxPromptLength limits the virtual tokens of an input prompt and of each per-layer prompt,
// because every request pays for them in attention.
const MaxPromptLength = 4096

// An adapter is untrusted input. These limits bound the cost of reading it.
const (
	maxTensors    = 1 << 13
	maxTensorName = 256     // bytes
	maxMetadata   = 8 << 20 // bytes, also of each JSON file
	maxEmbeddings = 1 << 24 // elements of a prompt that is computed from its factors
	maxMatmul     = 1 << 30 // multiplications to compute that prompt
	maxSelector   = 1 << 12 // names, regexp instructions or bytes that select LoRA modules
)

// checkLimits bounds the memory and time that a file implies. It reads only the header.
func checkLimits(f *checkpoint.File) error {
	names := f.Names()
	metadata := 0
	for key, value := range f.Metadata() {
		metadata += len(key) + len(value)
	}

	if len(names) > maxTensors || metadata > maxMetadata {
		return fmt.Errorf("found %d tensors and %d bytes of metadata, want at most %d and %d",
			len(names), metadata, maxTensors, maxMetadata)
	}

	var total int64
	var layer []int
	for _, name := range names {
		shape := f.Shape(name)
		size := int64(1)
		maxLength := MaxPromptLength
		if len(name) > maxTensorName {
			return fmt.Errorf("tensor %.100s: want a name of at most %d bytes", name, maxTensorName)
		}
		if len(shape) < 1 || len(shape) > 2 || slices.Contains(shape, 0) {
			return fmt.Errorf("tensor %s: shape %v, want a matrix or a vector", name, shape[:min(len(shape), 8)])
		}

		for _, n := range shape {
			size *= int64(n) // The tensor fits in the file, so this cannot overflow.
		}

		total += size
		isLayer := strings.HasSuffix(name, prefixSuffix)
		if name == tensorPEFT {
			maxLength *= 2 // PEFT also stores vectors for the decoder.
		}
		if (isLayer || name == tensorPrompt || name == tensorPEFT) && shape[0] > maxLength {
			return fmt.Errorf("tensor %s: %d virtual tokens, want at most %d", name, shape[0], maxLength)
		}
		if isLayer && layer != nil && !slices.Equal(shape, layer) {
			return fmt.Errorf("tensor %s: shape %v, want %v as in the other layers", name, shape, layer)
		}
		if isLayer {
			layer = shape
		}
	}

	if total > int64(f.DataSize()) { // The tensors of a PyTorch file may overlap.
		return fmt.Errorf("the tensors have %d elements in %d bytes; save them without shared storage",
			total, f.DataSize())
	}

	a := f.Shape(tensorA)
	b := f.Shape(tensorB)
	if len(a) == 2 && len(b) == 2 && !f.Has(tensorPrompt) && !f.Has(tensorPEFT) {
		dim := a[0]
		bottleneck := a[1]
		length := b[1]
		if length > MaxPromptLength || dim > maxEmbeddings/length || bottleneck > maxMatmul/(dim*length) {
			return fmt.Errorf("tensors A %v and B %v are too large, want a prompt of at most %d virtual tokens, "+
				"%d elements and %d multiplications", a, b, MaxPromptLength, maxEmbeddings, maxMatmul)
		}
	}

	const copies = 4 // Loading and serving convert, copy and pack the float32 values.
	return sysmem.Check(copies * 4 * total)
}

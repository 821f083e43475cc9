// Package nn holds what all model families share: the interfaces that a family implements, common
// layers with their backward passes, and the code that trains adapters and runs inference on any
// family.
//
// A family, such as package t5, implements [Architecture] and [Network], and [Generator] if it
// generates text. [Model] does the rest. It splits calls into passes that fit in memory, attaches
// LoRA factors, applies classification heads, and runs beam search, sampling and continuous
// batching.
//
// A batch is one ragged matrix without padding. Each example contributes its prompt vectors
// followed by its source tokens, and only attention needs the boundaries (see package engine).
package nn

import (
	"fmt"
	"hash/fnv"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
)

// Architecture describes a model without its weights. It is parsed from the configuration files of
// a checkpoint and is immutable.
type Architecture interface {
	Info() Info
	// Canonical returns the input of the model digest. It covers every setting that affects
	// results, and must never change for a released family, because adapters record the digest.
	Canonical() []byte
	// StepFLOPs returns the nominal matmul FLOPs of a forward and backward pass with frozen weights
	// and a prompt of the given length.
	StepFLOPs(rows int, pairs []Pair) float64

	// CheckNames rejects a checkpoint that has tensors which the configuration does not describe.
	CheckNames(names []string) error
	// TensorName returns the name of a stored tensor in the Transformers class that a head uses, or
	// "" if that class lacks it.
	TensorName(stored string) string
	// Embeddings returns the token embeddings, row-major [VocabSize, Dim].
	Embeddings(w Weights) ([]float32, error)
	// FeatureScale returns the typical magnitude of an element of the hidden states that Encode
	// returns, which varies widely between models.
	FeatureScale(w Weights) (float64, error)
	// Load creates the network with the layers that l loads. The caller checks l.Err.
	Load(l *Loader) Network

	// Miniature returns a small architecture that selects the same kernels, and random weights for
	// it. Accelerators are tested on it before use.
	Miniature() (Architecture, Weights)
}

// Info holds the properties of an architecture that other packages need.
type Info struct {
	adapter.Base // Parameters is not set, because it depends on the checkpoint.

	VocabSize  int
	MaxLength  int // maximum number of source tokens, or 0 if there is no limit
	TokenTypes int // number of token types, or 0; see tokenizer.SecondType
	Pooling    Pooling
	EOS        []int32 // generation stops at any of these tokens
	StartToken int32   // the first input of a separate decoder during generation
	// Constraints holds those of the checkpoint. They are not in the model's digest, so a Model
	// applies only those of a query. Otherwise a cached model could change a job's scores.
	Constraints Constraints
	// PromptKV is the number of key and value gradients that a PromptAccumulator keeps for each shared
	// row and micro-batch, if it keeps them for all layers.
	PromptKV int
}

// FineTunable is an Architecture whose own weights can be trained as one flat vector.
type FineTunable interface {
	Architecture
	// Layout locates the tensors of a checkpoint in the vector.
	Layout(w Weights) []Parameter
	// ReadAll reads the vector.
	ReadAll(w Weights) ([]float32, error)
	// NewTrainer loads a vector into eng, which must implement [engine.Trainer].
	NewTrainer(eng engine.Engine, layout []Parameter, weights []float32) (Trainer, error)
}

// Trainer computes gradients for all weights of a model. It is not safe for concurrent use.
type Trainer interface {
	// Set replaces all weights.
	Set(weights []float32) error
	// LossGrad writes each pair's summed token cross-entropy to losses, and the gradient of the
	// total to grad. It runs in a single pass.
	LossGrad(pairs []Pair, losses []float64, grad []float32) error
	// Model returns the model for inference with the current weights.
	Model() *Model
}

// Parameter locates a row-major tensor in the flat vector of all weights.
type Parameter struct {
	Name   string // name in Transformers
	Shape  []int
	Offset int
}

// Size is the number of elements.
func (p Parameter) Size() int {
	n := 1
	for _, s := range p.Shape {
		n *= s
	}
	return n
}

// Weights provides the tensors of a checkpoint under their Transformers names.
type Weights interface {
	// Float32 returns a tensor's elements, row-major, or an error if it is missing or has another
	// shape.
	Float32(name string, shape ...int) ([]float32, error)
	Has(name string) bool
}

// RandomTensor returns uniform samples that depend only on the arguments.
func RandomTensor(seed uint64, name string, shape []int, mean, deviation float64) []float32 {
	h := fnv.New64a()
	h.Write([]byte(name))
	src := rand.NewPCG(seed, h.Sum64())
	width := deviation * math.Sqrt(12)
	data := make([]float32, Parameter{Shape: shape}.Size())
	for i := range data {
		data[i] = float32(mean + float64((float64(float64(src.Uint64()>>11)/(1<<53))-0.5)*width))
	}
	return data
}

// CheckNames returns an error if any name is not known.
func CheckNames(names []string, known func(name string) bool) error {
	left := slices.DeleteFunc(slices.Clone(names), known)
	if len(left) == 0 {
		return nil
	}
	more := " is"
	if len(left) > 1 {
		more = fmt.Sprintf(" and %d others are", len(left)-1)
	}
	return fmt.Errorf("tensor %s%s unexpected; check that config.json matches the weights", left[0], more)
}

// RMS returns the root mean square of x.
func RMS(x []float32) float64 {
	var sum float64
	for _, v := range x {
		sum += float64(float64(v) * float64(v))
	}
	return math.Sqrt(sum) / math.Sqrt(float64(len(x)))
}

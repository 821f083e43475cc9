package adapter

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/prompt"
)

// These are the values of Options.PromptLayers.
const (
	LayersInput   = "input"   // LayersInput prepends one prompt to the source, as in the paper.
	LayersDecoder = "decoder" // LayersDecoder gives each attention sublayer of the decoder a prompt.
	LayersAll     = "all"     // LayersAll gives every attention sublayer that runs a prompt.
)

// PromptLayers lists the values of Options.PromptLayers.
var PromptLayers = []string{LayersInput, LayersDecoder, LayersAll}

const (
	// PrefixRMSLimit bounds the RMS of a vector of a Prefix before the norm weight is applied. A
	// trained vector aligns with the directions that the projections amplify, so it must be shorter
	// than a token, whose RMS is 1. With a limit of 1 or more, training diverges at high learning
	// rates.
	PrefixRMSLimit = 0.4

	prefixInitRMS = 0.1 // RMS of new vectors if Options.InitStd is 1
	prefixSuffix  = "." + tensorPrompt
)

// Prefix holds per-layer prompts: prefix tuning (Li and Liang, 2021) whose keys and values come
// from the frozen projections. A vector x of a sublayer's prompt becomes
//
//	g ∘ x / √(1 + mean(x²)/PrefixRMSLimit²)
//
// where g is the weight of [Attention.Norm], or 1. The sublayer projects this to a key and a value,
// which every query sees without position bias. Models cache a Prefix by address, so it must not
// change after its first use.
//
// A decoder-only model needs a prompt for every layer. Qwen3 also normalizes the keys. As in PEFT,
// the keys are not rotated, and the text starts at position Length.
type Prefix struct {
	Length int
	Layers []LayerPrompt
	// EncoderLayers counts the layers before [Adapter.DecoderOffset] in training, and is otherwise 0.
	EncoderLayers int
	// KV holds the keys and values of a decoder-only model as PEFT's prefix tuning stores them:
	// row-major [Length, layers, 2, Base.KVDim]. Models use it only if Layers is nil, in which case
	// the prefix cannot be trained.
	KV []float32
}

// Len returns the length of x, which may be nil.
func (x *Prefix) Len() int {
	if x == nil {
		return 0
	}
	return x.Length
}

// LayerPrompt is the prompt of one attention sublayer.
type LayerPrompt struct {
	Name       string    // see Attention.Name
	Embeddings []float32 // row-major [length, d_model]
}

// Attention describes an attention sublayer by its modules in Transformers.
type Attention struct {
	// Name is the full name, such as "encoder.block.0.layer.0.SelfAttention".
	Name string `json:"name"`
	// Key and Value name the projections within that module.
	Key   string `json:"key"`
	Value string `json:"value"`
	// Norm is the full name of the RMSNorm whose output the projections read. It is empty if there is
	// none, as in a post-norm encoder.
	Norm    string `json:"norm"`
	Decoder bool   `json:"-"` // Decoder is set if the sublayer is part of the decoder.
}

// Size returns the number of elements in the vectors of x, which may be nil.
func (x *Prefix) Size() (n int) {
	if x == nil {
		return 0
	}
	for _, l := range x.Layers {
		n += len(l.Embeddings)
	}
	return n
}

// Validate checks the shapes and that all values are finite. A nil Prefix is valid.
func (x *Prefix) Validate(dim int) (err error) {
	if x == nil {
		return nil
	}
	if len(x.Layers) == 0 && len(x.KV) == 0 {
		return errors.New("the per-layer prompt has no layers, want at least one")
	}
	if x.Length > MaxPromptLength {
		return fmt.Errorf("per-layer prompts of length %d, want at most %d", x.Length, MaxPromptLength)
	}

	for _, l := range x.Layers {
		err = cmp.Or(err, checkTensor(l.Name+prefixSuffix, l.Embeddings, x.Length*dim))
	}

	if x.KV != nil {
		err = cmp.Or(err, checkTensor(tensorKV, x.KV, len(x.KV)))
	}
	return err
}

// CheckPrefix checks that a prefix, which may be nil, fits the model. It is safe for concurrent
// use.
func (b Base) CheckPrefix(x *Prefix, lora *LoRA) error {
	if x == nil {
		return nil
	}
	if lora != nil {
		return errors.New("a per-layer prompt cannot be combined with LoRA")
	}

	width := 2 * len(b.Attention) * b.KVDim
	if x.Layers == nil {
		if !b.DecoderOnly {
			return errors.New("PEFT's prefix tuning is supported only for decoder-only models")
		}
		if x.Length < 1 || len(x.KV) != x.Length*width {
			return fmt.Errorf("the prefix has %d keys and values, want %d vectors of %d", len(x.KV), x.Length, width)
		}
	} else if b.DecoderOnly && len(x.Layers) != len(b.Attention) {
		return fmt.Errorf("found prompts for %d layers, want all %d", len(x.Layers), len(b.Attention))
	}

	for _, l := range x.Layers {
		if !slices.ContainsFunc(b.Attention, func(a Attention) bool { return a.Name == l.Name }) {
			return fmt.Errorf("the prompt for %s does not belong to an attention sublayer of the model", l.Name)
		}
		if x.Length < 1 || len(l.Embeddings) != x.Length*b.Dim {
			return fmt.Errorf("the prompt for %s has %d elements, want %d vectors of d_model %d",
				l.Name, len(l.Embeddings), x.Length, b.Dim)
		}
	}

	return nil
}

// prefixLayers returns the names of the sublayers that have a prompt.
func (b Base) prefixLayers(c Config) (names []string, _ error) {
	knownLayers := c.PromptLayers == LayersDecoder || c.PromptLayers == LayersAll
	if !IsLowRankPrompt(c.Method) || !knownLayers {
		return nil, fmt.Errorf("method %s does not support the prompt layers %q", c.Method, c.PromptLayers)
	}
	if b.Attention == nil {
		return nil, fmt.Errorf("%s models do not support per-layer prompts; select the prompt layers %q",
			b.ModelType, LayersInput)
	}

	for _, a := range b.Attention {
		// A head replaces the decoder, unless the model has nothing else.
		runs := c.Head == nil || !a.Decoder || b.Attention[0].Decoder
		if runs && (a.Decoder || c.PromptLayers == LayersAll) {
			names = append(names, a.Name)
		}
	}

	if names == nil {
		return nil, fmt.Errorf("the prompt layers are %q, but no decoder runs with this model and head; select %q",
			c.PromptLayers, LayersAll)
	}
	return names, nil
}

// initPrefix returns the initial factors of each layer's prompt.
func (a *Adapter) initPrefix(o Options, start Start) (params []float32, _ error) {
	saved := start.Saved
	c := a.Prompt()
	if o.Init != "" && saved.Prefix.Layers == nil {
		return nil, errors.New("PEFT's prefix tuning stores keys and values, which cannot be trained as DPT; omit init")
	}
	if o.Init != "" && len(saved.Prefix.Layers) != len(a.layers) {
		return nil, fmt.Errorf("it has prompts for %d attention sublayers, want %d; select its prompt layers and head",
			len(saved.Prefix.Layers), len(a.layers))
	}

	std := o.InitStd * math.Sqrt(prefixInitRMS/math.Sqrt(float64(c.Bottleneck)))
	for _, name := range a.layers {
		s := prompt.Initializer{Seed: start.Seed, Std: std, Scope: name + "."}
		factors, err := c.Init(s)
		if o.Init != "" {
			factors, err = initFromFile(c, saved.Layer(name), s)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		params = append(params, factors...)
	}

	return params, nil
}

// prefixFile returns the vectors and factors of each layer's prompt.
func (a *Adapter) prefixFile(params []float32) (File, error) {
	file := File{Prefix: &Prefix{Length: a.PromptLength}}
	for i, name := range a.layers {
		layer, err := PromptFile(a.Prompt(), a.promptParams(params, i), nil)
		if err != nil {
			return File{}, err
		}
		file.Prefix.Layers = append(file.Prefix.Layers, LayerPrompt{name, layer.Embeddings})
		for _, f := range layer.Factors {
			file.Factors = append(file.Factors, Factor{name + "." + f.Name, f.Shape, f.Data})
		}
	}

	slices.SortFunc(file.Factors, func(a, b Factor) int { return strings.Compare(a.Name, b.Name) })
	return file, nil
}

// Layer returns the prompt of one sublayer of file.Prefix and its factors, as if it were an input
// prompt. The result is empty if there is no such layer.
func (file File) Layer(name string) (layer File) {
	for _, l := range file.Prefix.Layers {
		if l.Name == name {
			layer = File{Length: file.Prefix.Length, Dim: file.Dim, Embeddings: l.Embeddings, Metadata: file.Metadata}
		}
	}
	for _, f := range file.Factors {
		if short, ok := strings.CutPrefix(f.Name, name+"."); ok {
			layer.Factors = append(layer.Factors, Factor{short, f.Shape, f.Data})
		}
	}
	return layer
}

// readLayer reads the vectors of a sublayer's prompt, and its factors if the file has them.
func (file *File) readLayer(f *checkpoint.File, name string) error {
	embeddings, err := readFactor(f, name+prefixSuffix)
	if err := cmp.Or(err, embeddings.wantMatrix()); err != nil {
		return err
	}

	file.Prefix = cmp.Or(file.Prefix, &Prefix{Length: embeddings.Shape[0]})
	file.Dim = embeddings.Shape[1]
	file.Prefix.Layers = append(file.Prefix.Layers, LayerPrompt{name, embeddings.Data})

	for _, short := range layerTensors() {
		if factor := name + "." + short; f.Has(factor) {
			t, err := readFactor(f, factor)
			if err != nil {
				return err
			}
			file.Factors = append(file.Factors, t)
		}
	}

	return nil
}

// readKV reads the keys and values of a prefix, unless the file has the vectors that they come
// from.
func (file *File) readKV(f *checkpoint.File, name string) error {
	if slices.ContainsFunc(f.Names(), func(n string) bool { return strings.HasSuffix(n, prefixSuffix) }) {
		return nil
	}
	kv, err := readFactor(f, name)
	if err := cmp.Or(err, kv.wantMatrix()); err != nil {
		return err
	}
	file.Prefix = &Prefix{Length: kv.Shape[0], KV: kv.Data}
	file.Dim = kv.Shape[1]
	return nil
}

// isLayerFactor reports whether a tensor is a factor that readLayer reads.
func isLayerFactor(f *checkpoint.File, name string) bool {
	dot := strings.LastIndexByte(name, '.')
	if dot <= 0 {
		return false
	}
	layer, factor := name[:dot], name[dot+1:]
	return f.Has(layer+prefixSuffix) && slices.Contains(layerTensors(), factor)
}

// layerTensors returns the sorted names of the tensors that a per-layer prompt of any method trains.
func layerTensors() (names []string) {
	for _, method := range prompt.Names() {
		if !IsLowRankPrompt(method) {
			continue
		}
		smallest := prompt.Config{Method: method, Dim: 1, Length: 1, Bottleneck: 1}
		for _, t := range smallest.Tensors() {
			names = append(names, t.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

package model

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/bert"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/llama"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/sentence"
	"github.com/dptune/dpt/model/t5"
)

// families maps the model_type of a config.json to the parser of its architecture. This is the only
// file that refers to a family's package.
var families = map[string]func(file func(name string) []byte) (nn.Architecture, error){
	"t5":   t5.Parse,
	"mt5":  t5.Parse,
	"umt5": t5.Parse,

	"bert":        bert.Parse,
	"roberta":     bert.Parse,
	"xlm-roberta": bert.Parse,
	"mpnet":       bert.Parse,

	"llama": llama.Parse,
	"qwen2": llama.Parse,
	"qwen3": llama.Parse,
}

// ParseArchitecture returns the architecture that a checkpoint's configuration files describe, or
// an error if it is not supported. file returns the content of one, or nil if it is absent.
func ParseArchitecture(file func(name string) []byte) (nn.Architecture, error) {
	var config struct {
		ModelType    string          `json:"model_type"`
		Quantization json.RawMessage `json:"quantization_config"`
	}
	if file("config.json") == nil {
		return nil, fault.Missing(errors.New("config.json is missing; use a directory that Transformers saved"))
	}

	if err := json.Unmarshal(file("config.json"), &config); err != nil {
		return nil, fmt.Errorf("parse config: %w; repair config.json, or download the model again", err)
	}

	parse := families[config.ModelType]
	if parse == nil {
		return nil, fmt.Errorf("config: model_type is %q, want one of %s",
			config.ModelType, strings.Join(slices.Sorted(maps.Keys(families)), ", "))
	}
	if q := string(config.Quantization); q != "" && q != "null" {
		return nil, fmt.Errorf("config: quantization_config is %.60s; use an unquantized checkpoint", q)
	}

	arch, err := parse(file)
	if err != nil {
		return nil, err
	}
	return sentence.Wrap(arch, file)
}

// parseResolved is like ParseArchitecture, but the result's canonical form depends only on the settings
// that take effect. That of a T5 otherwise follows the fields of its config, which Transformers 5 rewrites.
func parseResolved(file func(name string) []byte) (nn.Architecture, error) {
	arch, err := ParseArchitecture(file)
	c, otherFamily := t5.ParseConfig(file("config.json"))
	if err != nil || otherFamily != nil {
		return arch, err
	}

	// The shapes of the tensors imply the other sizes.
	settings := fmt.Appendln(nil, c.ModelType, c.NumHeads, c.RelativeDistance, c.LayerNormEpsilon,
		c.GatedGELU, c.GatedSiLU, c.EncoderOnly)
	if !c.EncoderOnly {
		settings = fmt.Appendln(settings, c.ScaleOutput, c.PadTokenID, c.DecoderStartToken, c.EOSTokenIDs)
	}

	arch, err = t5.Parse(file)
	if err != nil {
		return nil, err
	}
	return sentence.Wrap(withCanonical{arch, settings}, file)
}

// withCanonical replaces the canonical form of an architecture.
type withCanonical struct {
	nn.Architecture
	canonical []byte
}

func (a withCanonical) Canonical() []byte { return a.canonical }

// ReadArchitecture is ParseArchitecture for the files in a directory.
func ReadArchitecture(dir string) (nn.Architecture, error) {
	return ReadArchitectureFS(fsutil.DirFS(dir))
}

// ReadArchitectureFS is ParseArchitecture for the files at the root of fsys.
func ReadArchitectureFS(fsys fs.FS) (nn.Architecture, error) {
	files, err := checkpoint.ReadConfigFiles(fsys)
	if err != nil {
		return nil, err
	}
	return ParseArchitecture(func(name string) []byte { return files[name] })
}

// CheckNoAdapter returns an error if a model's directory also has an adapter. Transformers would apply
// that, but the weights may already include it, so either reading could be wrong.
func CheckNoAdapter(dir string) error {
	has := func(name string) bool {
		_, err := fs.Stat(fsutil.DirFS(dir), name)
		return err == nil
	}
	switch {
	case dir == "" || !has("adapter_config.json"):
		return nil
	case !has("config.json"):
		return fault.Permanent(fmt.Errorf("%s has adapter_config.json but no config.json, so it is an adapter "+
			"and no model; pass it as RUN, or to train it further, as --init", dir))
	}
	return fault.Permanent(fmt.Errorf("%s has both a model and a PEFT adapter, which Transformers would apply; "+
		"to apply it, also pass the model as RUN or --init; if the weights include it, or to use them alone, "+
		"pass a copy without adapter_config.json", dir))
}

// Inspect returns the architecture of a checkpoint, after checking the names and shapes of its
// tensors without loading them.
func Inspect(ckpt *checkpoint.Model) (nn.Architecture, error) {
	arch, err := ParseArchitecture(ckpt.File)
	if err != nil {
		return nil, err
	}
	return arch, cmp.Or(arch.CheckNames(ckpt.Names()), nn.Check(arch, ckpt))
}

// Describe returns arch.Info with the parameter count of a checkpoint.
func Describe(arch nn.Architecture, w nn.Weights) nn.Info {
	info := arch.Info()
	if f, ok := arch.(nn.FineTunable); ok {
		for _, p := range f.Layout(w) {
			info.Parameters += p.Size()
		}
	}
	return info
}

// ForPEFT returns an adapter that fits the checkpoint, with what [adapter.ExportPEFT] needs from
// the weights: the keys and values of a decoder-only model's per-layer prompts.
func ForPEFT(ckpt *checkpoint.Model, file adapter.File) (adapter.File, error) {
	arch, err := ParseArchitecture(ckpt.File)
	if decoder, ok := arch.(llama.Config); ok && file.Prefix.Size() > 0 {
		x := *file.Prefix
		err = decoder.Info().CheckPrefix(&x, nil)
		if err == nil {
			x.KV, err = decoder.PrefixKV(ckpt, &x)
		}
		file.Prefix = &x
	}
	return file, err
}

// Shapes returns the names that OpenRandom accepts.
func Shapes() []string { return t5.Shapes() }

// OpenRandom creates a model with one of [Shapes] and seeded random weights at its initialization
// scale. It is intended for benchmarks.
func OpenRandom(shape string, seed uint64, opt Options) (*Backbone, error) {
	cfg, err := t5.Shape(shape)
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("random:%s:%d", shape, seed)
	b, err := newBackbone(name, cfg, cfg.Random(seed), opt)
	if err != nil {
		return nil, fmt.Errorf("open model %s: %w", name, err)
	}
	b.digest = sha256.Sum256([]byte(name))
	return b, nil
}

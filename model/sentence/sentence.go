// Package sentence reads and writes the model files of sentence-transformers, which add pooling,
// dense layers and normalization to an encoder. Package tokenizer applies their prefix, lowercasing
// and maximum length.
package sentence

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/nn"
)

const (
	modulesFile  = "modules.json"
	encoderFile  = "sentence_bert_config.json"
	settingsFile = "config_sentence_transformers.json"
)

// module is an entry of modules.json.
type module struct {
	Index int    `json:"idx"`
	Name  string `json:"name"`
	Path  string `json:"path"`
	Type  string `json:"type"`
}

// class returns the name of the module's class in sentence-transformers, whose package varies by
// version, or the whole type for custom code.
func (m module) class() string {
	if !strings.HasPrefix(m.Type, "sentence_transformers.") {
		return m.Type
	}
	return m.Type[strings.LastIndexByte(m.Type, '.')+1:]
}

func (m module) sharesFiles(other module) bool { return m.Path == other.Path }

// encoder is an architecture with the modules of sentence-transformers.
type encoder struct {
	nn.Architecture
	pooling   nn.Pooling
	features  int
	prefix    string
	lowercase bool
}

// Wrap adds the modules that a checkpoint's files list to arch. Without modules.json it returns
// arch. file returns the content of one of checkpoint.ConfigFiles, or nil if it is absent.
func Wrap(arch nn.Architecture, file func(name string) []byte) (nn.Architecture, error) {
	if file(modulesFile) == nil {
		return arch, nil
	}

	var modules []module
	if err := decode(file, modulesFile, &modules); err != nil {
		return nil, err
	}

	settings, err := tokenizer.ParseSentenceSettings(file)
	if err != nil {
		return nil, err
	}

	e := &encoder{Architecture: arch, features: arch.Info().Dim, prefix: settings.Prefix, lowercase: settings.Lowercase}
	for i, m := range modules {
		switch class := m.class(); {
		case i == 0 && class == "Transformer" && m.Path == "":
		case i == 1 && class == "Pooling":
			err = e.readPooling(file, m.Path)
		case class == "Dense" && slices.ContainsFunc(modules[:i], m.sharesFiles):
			// Each repetition would hold another copy of the weights.
			err = fmt.Errorf("%s: module %d repeats the directory %q, want one for each module", modulesFile, i, m.Path)
		case i > 1 && class == "Dense" && !e.pooling.Normalize:
			err = e.readDense(file, m.Path)
		case i > 1 && class == "Normalize":
			e.pooling.Normalize = true
		default:
			err = fmt.Errorf("%s: module %d is %s in %q, want a Transformer in the model's directory, Pooling, "+
				"and optionally Dense and Normalize, in this order", modulesFile, i, m.Type, m.Path)
		}
		if err != nil {
			return nil, err
		}
	}

	return e, nil
}

func decode(file func(string) []byte, name string, v any) error {
	data := file(name)
	if data == nil {
		return fmt.Errorf("%s is missing, or is not one of %s", name, strings.Join(checkpoint.ConfigFiles(), ", "))
	}
	if err := json.Unmarshal(data, v); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// poolingModes holds the name of each nn.PoolingMode, and the flag that selected it before
// sentence-transformers 5.4.
var poolingModes = [...]struct{ name, flag string }{
	nn.Mean:       {"mean", "pooling_mode_mean_tokens"},
	nn.FirstToken: {"cls", "pooling_mode_cls_token"},
	nn.LastToken:  {"lasttoken", "pooling_mode_lasttoken"},
	nn.Max:        {"max", "pooling_mode_max_tokens"},
}

func (e *encoder) readPooling(file func(string) []byte, dir string) error {
	name := dir + "/config.json"
	var config map[string]any
	if err := decode(file, name, &config); err != nil {
		return err
	}
	if config["include_prompt"] == false && e.prefix != "" {
		return fmt.Errorf("%s: include_prompt is false, which is not supported with a default prompt", name)
	}

	var modes []string
	for _, key := range slices.Sorted(maps.Keys(config)) {
		if strings.HasPrefix(key, "pooling_mode_") && config[key] == true {
			modes = append(modes, key)
		}
	}

	selected := cmp.Or(strings.Join(modes, " "), "mean")
	if mode := config["pooling_mode"]; mode != nil { // It is a name or a list of names.
		selected = strings.Trim(fmt.Sprint(mode), "[]")
	}

	for i, mode := range poolingModes {
		if selected == mode.name || selected == mode.flag {
			e.pooling.Mode = nn.PoolingMode(i)
			return nil
		}
	}

	return fmt.Errorf("%s: the pooling mode is %q, want exactly one of mean, cls, lasttoken and max", name, selected)
}

// denseConfig is the config.json of a Dense module.
type denseConfig struct {
	In         int    `json:"in_features"`
	Out        int    `json:"out_features"`
	Bias       bool   `json:"bias"`
	Activation string `json:"activation_function"`
	Residual   bool   `json:"use_residual,omitempty"`
	Input      string `json:"module_input_name,omitempty"`
	Output     string `json:"module_output_name,omitempty"`
}

const (
	tanh     = "torch.nn.modules.activation.Tanh"
	identity = "torch.nn.modules.linear.Identity"
)

func (e *encoder) readDense(file func(string) []byte, dir string) error {
	const embedding = "sentence_embedding"
	c := denseConfig{Bias: true, Activation: tanh}
	name := dir + "/config.json"
	if err := decode(file, name, &c); err != nil {
		return err
	}

	switch {
	case c.In != e.features || c.Out < 1:
		return fmt.Errorf("%s: %d inputs and %d outputs, want %d and at least 1", name, c.In, c.Out, e.features)
	case c.Activation != tanh && c.Activation != identity:
		return fmt.Errorf("%s: activation_function is %s, want Tanh or Identity", name, c.Activation)
	case c.Residual || cmp.Or(c.Input, embedding) != embedding || cmp.Or(c.Output, embedding) != embedding:
		return fmt.Errorf("%s: only a layer on the sentence embedding without a residual is supported", name)
	}

	name = dir + "/model.safetensors"
	if file(name) == nil {
		return fmt.Errorf("%s is missing; save the model again with safe_serialization=True", name)
	}

	f, err := checkpoint.Parse(name, file(name))
	if err != nil {
		return err
	}

	layer := nn.Dense{Tanh: c.Activation == tanh, File: name}
	layer.Weight, err = readTensor(f, "linear.weight", c.Out, c.In)
	if err == nil {
		layer.Bias = make([]float32, c.Out)
		if c.Bias {
			layer.Bias, err = readTensor(f, "linear.bias", c.Out)
		}
	}

	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	e.pooling.Dense = append(e.pooling.Dense, layer)
	e.features = c.Out
	return nil
}

func readTensor(f *checkpoint.File, name string, shape ...int) ([]float32, error) {
	t, err := f.Tensor(name)
	if err != nil {
		return nil, err
	}
	if !slices.Equal(t.Shape, shape) {
		return nil, fmt.Errorf("tensor %s: shape %v, want %v", name, t.Shape, shape)
	}
	return t.Float32()
}

func (e *encoder) Info() nn.Info {
	info := e.Architecture.Info()
	info.Pooling = e.pooling
	info.Features = e.features
	return info
}

func (e *encoder) Canonical() []byte {
	data := fmt.Appendf(slices.Clip(e.Architecture.Canonical()), "\npooling %s, normalize %t, prefix %+q, lowercase %t",
		poolingModes[e.pooling.Mode].name, e.pooling.Normalize, e.prefix, e.lowercase)
	for _, layer := range e.pooling.Dense {
		data = fmt.Appendf(data, "\ndense %d, tanh %t\n", len(layer.Bias), layer.Tanh)
		data = append(data, checkpoint.F32("", nil, slices.Concat(layer.Weight, layer.Bias)).Data...)
	}
	return data
}

func (e *encoder) FeatureScale(w nn.Weights) (float64, error) {
	if e.pooling.Normalize {
		return 1 / math.Sqrt(float64(e.features)), nil
	}
	return e.Architecture.FeatureScale(w)
}

package adapter

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/model/checkpoint"
)

// LoRA tensors have PEFT's names in every file.
const (
	loraPrefix = "base_model.model."
	loraA      = ".lora_A.weight"
	loraB      = ".lora_B.weight"
	headWeight = "head.weight"
	headBias   = "head.bias"

	keyAlpha       = "lora_alpha"
	keyThresholds  = "thresholds"   // a JSON array
	keyProblemType = "problem_type" // as in a Transformers config
	multiLabel     = "multi_label_classification"
)

// Weights returns the tensors that a model needs to apply the adapter.
func (p File) Weights() Weights {
	return Weights{Prompt: p.Embeddings, Prefix: p.Prefix, LoRA: p.LoRA, Head: p.Head}
}

// Tensors returns the embeddings under the given name, the per-layer prompts, the LoRA factors and
// the head, in the order of a gradient.
func (p File) Tensors(embeddings string) (tensors []Factor) {
	if p.Length > 0 {
		tensors = append(tensors, Factor{embeddings, []int{p.Length, p.Dim}, p.Embeddings})
	}

	if x := p.Prefix; x != nil {
		for _, l := range x.Layers {
			tensors = append(tensors, Factor{l.Name + prefixSuffix, []int{x.Length, p.Dim}, l.Rows})
		}
		name := embeddings
		if x.KV != nil {
			if name != tensorPEFT {
				name = tensorKV
			}
			tensors = append(tensors, Factor{name, []int{x.Length, len(x.KV) / x.Length}, x.KV})
		}
	}

	if l := p.LoRA; l != nil {
		for _, m := range l.Modules {
			tensors = append(tensors,
				Factor{loraPrefix + m.Name + loraA, []int{l.Rank, m.In}, m.A},
				Factor{loraPrefix + m.Name + loraB, []int{m.Out, l.Rank}, m.B})
		}
	}

	if h := p.Head; h != nil {
		n := len(h.Bias)
		tensors = append(tensors,
			Factor{headWeight, []int{n, h.Features()}, h.Weight}, Factor{headBias, []int{n}, h.Bias})
	}
	return tensors
}

// Mergeable reports whether the adapter has only parts that become ordinary weights: LoRA factors
// and a head.
func (p File) Mergeable() bool {
	return len(p.Tensors("")) == len(File{LoRA: p.LoRA, Head: p.Head}.Tensors(""))
}

// Loader is the software, other than this module, that can run an exported adapter.
type Loader int

const (
	// PEFT loads the directory that ExportPEFT writes.
	PEFT Loader = iota
	// SentenceTransformers loads a head and any LoRA once they are merged into a model.
	SentenceTransformers
	// ModelCard means that only the code in the model card applies the per-layer prompts.
	ModelCard
	// NoLoader means that the adapter has a prompt and a head, which no standard loader can run.
	NoLoader
)

// Loader returns what can run the whole adapter.
func (p File) Loader() Loader {
	switch {
	case p.Head != nil && p.Mergeable():
		return SentenceTransformers
	case p.Head != nil:
		return NoLoader
	case p.Prefix != nil && !p.DecoderOnly():
		return ModelCard
	}
	return PEFT
}

// WarnIfUntrained logs a warning if the adapter is the initial state of its run.
func (p File) WarnIfUntrained(log *slog.Logger, path string) {
	if p.Metadata["step"] == "0" {
		log.Warn("the adapter is from step 0, before its run trained it; if that run was interrupted, "+
			"repeat its command to resume it", "adapter", path)
	}
}

// NeedsKV reports whether ExportPEFT needs Prefix.KV, which is computed from the model's weights.
func (p File) NeedsKV() bool { return p.Prefix != nil && p.DecoderOnly() }

// write writes tensors with p's metadata, extra, and the settings of the LoRA and the head.
func (p File) write(path string, tensors []Factor, extra map[string]string) error {
	metadata := p.withMetadata(extra)
	metadata[keyVersion] = adapterVersion
	if p.Prefix != nil {
		metadata[keyVersion] = extendedVersion
	}
	if p.LoRA != nil {
		metadata[keyAlpha] = fmt.Sprint(p.LoRA.Alpha)
	}

	if p.Head != nil && p.Head.MultiLabel {
		metadata[keyProblemType] = multiLabel
		if t := p.Head.Thresholds; t != nil {
			data, _ := json.Marshal(t) // Validate has checked that they are finite.
			metadata[keyThresholds] = string(data)
			metadata[keyVersion] = extendedVersion
		}
	}

	var list []checkpoint.Tensor
	for _, t := range tensors {
		list = append(list, checkpoint.F32(t.Name, t.Shape, t.Data))
	}
	return checkpoint.Write(path, list, metadata)
}

// readParts reads the prefix, the LoRA and the head, if any, and returns the names of the other
// tensors. config may be nil.
func (p *File) readParts(f *checkpoint.File, config *peftConfig) (rest []string, err error) {
	for _, name := range slices.Sorted(slices.Values(f.Names())) {
		switch {
		case name == headWeight:
			err = p.readHead(f)
		case strings.HasSuffix(name, loraA):
			err = p.readModule(f, strings.TrimSuffix(name, loraA))
		case strings.HasSuffix(name, prefixSuffix):
			err = p.readLayer(f, strings.TrimSuffix(name, prefixSuffix))
		case name == tensorKV, name == tensorPEFT && config != nil && config.PEFTType == peftPrefix:
			err = p.readKV(f, name)
		case name == headBias && f.Has(headWeight), isLayerFactor(f, name):
		case strings.HasSuffix(name, loraB) && f.Has(strings.TrimSuffix(name, loraB)+loraA):
		default:
			rest = append(rest, name)
		}
		if err != nil {
			return nil, err
		}
	}

	slices.SortFunc(p.Factors, func(a, b Factor) int { return strings.Compare(a.Name, b.Name) })
	switch isLoRA := config != nil && config.PEFTType == peftLoRA; {
	case isLoRA && len(rest) > 0:
		err = fmt.Errorf("tensor %s is not supported in a LoRA adapter; merge the adapter with PEFT instead", rest[0])
	case p.Prefix != nil && len(rest) > 0:
		err = fmt.Errorf("tensor %s is not part of a per-layer prompt", rest[0])
	case p.LoRA == nil:
	case isLoRA:
		p.LoRA.Alpha = config.alpha
	default:
		p.LoRA.Alpha, err = strconv.ParseFloat(p.Metadata[keyAlpha], 64)
		if err != nil {
			err = fmt.Errorf("%s is unknown; pass the adapter's directory with its %s", keyAlpha, adapterConfig)
		}
	}

	return rest, err
}

func (p *File) readHead(f *checkpoint.File) error {
	w, err := readFactor(f, headWeight)
	b, errBias := readFactor(f, headBias)
	if err := cmp.Or(err, errBias, w.wantMatrix()); err != nil {
		return err
	}
	if !slices.Equal(b.Shape, w.Shape[:1]) {
		return fmt.Errorf("tensor %s: shape %v, want %v", headBias, b.Shape, w.Shape[:1])
	}

	p.Dim = cmp.Or(p.Dim, w.Shape[1])
	p.Head = &Head{Weight: w.Data, Bias: b.Data, MultiLabel: p.Metadata[keyProblemType] == multiLabel}
	if text, ok := p.Metadata[keyThresholds]; ok {
		if err := json.Unmarshal([]byte(text), &p.Head.Thresholds); err != nil {
			return fmt.Errorf("metadata %s: %w", keyThresholds, err)
		}
		delete(p.Metadata, keyThresholds)
	}

	return nil
}

// outputLayer matches the modules whose output, instead of their input, has the model's width.
var outputLayer = regexp.MustCompile(`\.(o|wo|output\.dense)$`)

func (p *File) readModule(f *checkpoint.File, name string) error {
	a, errA := readFactor(f, name+loraA)
	b, errB := readFactor(f, name+loraB)
	if err := cmp.Or(errA, errB, a.wantMatrix(), b.wantMatrix()); err != nil {
		return err
	}

	p.LoRA = cmp.Or(p.LoRA, &LoRA{Rank: a.Shape[0]})
	m := Module{Name: strings.TrimPrefix(name, loraPrefix), Out: b.Shape[0], In: a.Shape[1]}
	m.A = a.Data
	m.B = b.Data
	p.LoRA.Modules = append(p.LoRA.Modules, m)
	p.Dim = m.In
	if outputLayer.MatchString(name) {
		p.Dim = m.Out
	}

	return nil
}

const peftLoRA, peftPrefix, featureExtraction = "LORA", "PREFIX_TUNING", "FEATURE_EXTRACTION"

// loraConfig returns the adapter_config.json of a LoRA. It lists modules by their full names, which
// describes any subset of the layers.
func (p File) loraConfig(task string, base, revision *string) map[string]any {
	var targets []string
	for _, m := range p.LoRA.Modules {
		targets = append(targets, m.Name)
	}

	slices.Sort(targets)
	if p.Head != nil {
		task = featureExtraction
	}

	return map[string]any{
		"peft_type": peftLoRA, "task_type": task, "base_model_name_or_path": base, "revision": revision,
		"r": p.LoRA.Rank, keyAlpha: p.LoRA.Alpha, "target_modules": targets,
		"lora_dropout": 0, "bias": "none", "inference_mode": true,
	}
}

// parseLoRAConfig parses an adapter_config.json, and rejects variants that compute anything other
// than W + scale·B·A with the original W.
func parseLoRAConfig(data []byte) (*peftConfig, error) {
	var all map[string]any
	c := struct {
		targets
		BaseModel      *string `json:"base_model_name_or_path"`
		Revision       *string `json:"revision"`
		TaskType       string  `json:"task_type"`
		R              int
		Alpha          float64 `json:"lora_alpha"`
		RankStabilized bool    `json:"use_rslora"`
	}{R: 8, Alpha: 8} // These are PEFT's defaults.

	if err := errors.Join(json.Unmarshal(data, &all), json.Unmarshal(data, &c)); err != nil {
		return nil, fmt.Errorf("%s: %w", adapterConfig, err)
	}

	for _, key := range []string{
		"use_dora", "use_qalora", "lora_bias", "rank_pattern", "alpha_pattern", "modules_to_save", "layer_replication",
		"alora_invocation_tokens", "use_bdlora", "arrow_config", "kasa_config", "target_parameters",
		"init_lora_weights",
	} {
		allowed := []string{"<nil>", "false", "map[]", "[]"}
		if key == "init_lora_weights" { // Others, such as PiSSA, also modify W.
			allowed = append(allowed, "true", "gaussian", "eva", "orthogonal")
		}
		if !slices.Contains(allowed, fmt.Sprint(all[key])) {
			return nil, fmt.Errorf("%s: %s = %v is not supported; merge the adapter with PEFT instead",
				adapterConfig, key, all[key])
		}
	}

	if max(c.Modules.size(), c.Exclude.size(), len(c.Layers)) > maxSelector {
		return nil, fmt.Errorf("%s: target_modules, exclude_modules or layers_to_transform is too long; shorten it",
			adapterConfig)
	}
	if c.RankStabilized {
		c.Alpha *= math.Sqrt(float64(c.R))
	}

	return &peftConfig{
		PEFTType: peftLoRA, BaseModel: c.BaseModel, Revision: c.Revision, TaskType: c.TaskType,
		alpha: c.Alpha, rank: c.R, targets: c.targets,
	}, nil
}

package adapter

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/dataset"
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
func (file File) Weights() Weights {
	return Weights{Prompt: file.Embeddings, Prefix: file.Prefix, LoRA: file.LoRA, Head: file.Head}
}

// Tensors returns the embeddings under the given name, the per-layer prompts, the LoRA factors and
// the head, in the order of a gradient.
func (file File) Tensors(embeddings string) (tensors []Factor) {
	if file.Length > 0 {
		tensors = append(tensors, Factor{embeddings, []int{file.Length, file.Dim}, file.Embeddings})
	}

	if x := file.Prefix; x != nil {
		for _, l := range x.Layers {
			tensors = append(tensors, Factor{l.Name + prefixSuffix, []int{x.Length, file.Dim}, l.Embeddings})
		}
		name := embeddings
		if x.KV != nil {
			if name != tensorPEFT {
				name = tensorKV
			}
			tensors = append(tensors, Factor{name, []int{x.Length, len(x.KV) / x.Length}, x.KV})
		}
	}

	if l := file.LoRA; l != nil {
		for _, m := range l.Modules {
			tensors = append(tensors,
				Factor{loraPrefix + m.Name + loraA, []int{l.Rank, m.In}, m.A},
				Factor{loraPrefix + m.Name + loraB, []int{m.Out, l.Rank}, m.B})
		}
	}

	if h := file.Head; h != nil {
		n := len(h.Bias)
		tensors = append(tensors,
			Factor{headWeight, []int{n, h.Features()}, h.Weight}, Factor{headBias, []int{n}, h.Bias})
	}
	return tensors
}

// Mergeable reports whether the adapter has only parts that become ordinary weights: LoRA factors
// and a head.
func (file File) Mergeable() bool {
	mergeable := File{LoRA: file.LoRA, Head: file.Head}
	return len(file.Tensors("")) == len(mergeable.Tensors(""))
}

// These lengths, in tokens, are those of the standard recipe. They apply to an adapter whose
// metadata has none.
const (
	DefaultMaxSourceLength = 512
	DefaultMaxTargetLength = 128
)

// WindowLengthKey is the metadata key of an adapter that reads long sources in windows.
const WindowLengthKey = "window_length"

// WindowLength returns the length in tokens above which an adapter with the given metadata splits a
// source into windows. It returns 0 if the adapter truncates sources instead.
func WindowLength(metadata map[string]string) int {
	n, _ := strconv.Atoi(metadata[WindowLengthKey])
	return max(n, 0)
}

// LongSourcesKey is the metadata key that says whether training read more than a few sources in several
// windows. A program that truncates them would not reach the adapter's scores.
const LongSourcesKey = "long_sources"

// LongSources returns the value of LongSourcesKey. It is not known for an adapter with windows of 0.12 or
// earlier.
func (file File) LongSources() (long, known bool) {
	long, err := strconv.ParseBool(file.Metadata[LongSourcesKey])
	return long, err == nil || WindowLength(file.Metadata) == 0
}

// WarnIfUntrained logs a warning if the adapter at path is the initial state of its run.
func (file File) WarnIfUntrained(log *slog.Logger, path string) {
	if file.Metadata["step"] != "0" {
		return
	}

	// Only a run that has finished has its last adapter beside its best one.
	final := filepath.Join(filepath.Dir(filepath.Clean(path)), FinalFileName)
	if _, err := os.Stat(final); err == nil {
		log.Warn("the adapter is from step 0, because no later step of its run scored better",
			"adapter", path, "last_step", final)
		return
	}
	log.Warn("the adapter is from step 0, so either no later step scored better, or its run was interrupted; "+
		"to resume a run, repeat its command", "adapter", path)
}

// RecordsTask reports whether the adapter's metadata says how a row becomes its input.
func (file File) RecordsTask() bool {
	return file.Metadata[dataset.TasksKey] != "" || file.Metadata[dataset.TaskKey] != ""
}

// WarnIfTaskless logs a warning if the adapter records no task. Its inputs then have no template,
// which is wrong for an adapter that was trained with one.
func (file File) WarnIfTaskless(log *slog.Logger, path string) {
	if !file.RecordsTask() {
		log.Warn("the adapter records no task, so inputs get no template; PEFT drops the task when it saves, so "+
			"use the adapter that dpt wrote, or format the inputs as in training", "adapter", path)
	}
}

// NeedsKV reports whether ExportPEFT needs Prefix.KV, which is computed from the model's weights.
func (file File) NeedsKV() bool { return file.Prefix != nil && file.DecoderOnly() }

// write writes tensors with file's metadata, extra, and the settings of the LoRA and the head.
func (file File) write(path string, tensors []Factor, extra map[string]string) error {
	metadata := map[string]string{}
	maps.Copy(metadata, file.Metadata)
	maps.Copy(metadata, extra)
	metadata[keyVersion] = adapterVersion
	if file.Prefix != nil {
		metadata[keyVersion] = extendedVersion
	}
	if file.LoRA != nil {
		metadata[keyAlpha] = fmt.Sprint(file.LoRA.Alpha)
	}

	if file.Head != nil && file.Head.MultiLabel {
		metadata[keyProblemType] = multiLabel
		if t := file.Head.Thresholds; t != nil {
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
func (file *File) readParts(f *checkpoint.File, config *peftConfig) (rest []string, err error) {
	for _, name := range slices.Sorted(slices.Values(f.Names())) {
		switch {
		case name == headWeight:
			err = file.readHead(f)
		case strings.HasSuffix(name, loraA):
			err = file.readModule(f, strings.TrimSuffix(name, loraA))
		case strings.HasSuffix(name, prefixSuffix):
			err = file.readLayer(f, strings.TrimSuffix(name, prefixSuffix))
		case name == tensorKV, name == tensorPEFT && config != nil && config.PEFTType == peftPrefix:
			err = file.readKV(f, name)
		case name == headBias && f.Has(headWeight), isLayerFactor(f, name):
		case strings.HasSuffix(name, loraB) && f.Has(strings.TrimSuffix(name, loraB)+loraA):
		default:
			rest = append(rest, name)
		}
		if err != nil {
			return nil, err
		}
	}

	slices.SortFunc(file.Factors, func(a, b Factor) int { return strings.Compare(a.Name, b.Name) })
	isLoRA := config != nil && config.PEFTType == peftLoRA
	foreign := slices.IndexFunc(rest, func(name string) bool { return isModelTensor(f, name) })
	switch {
	case isLoRA && len(rest) > 0:
		err = fmt.Errorf("tensor %s is not supported in a LoRA adapter; merge the adapter with PEFT instead", rest[0])
	case file.Prefix != nil && len(rest) > 0:
		err = fmt.Errorf("tensor %s is not part of a per-layer prompt", rest[0])
	case foreign >= 0:
		err = fmt.Errorf("tensor %s replaces weights of the model, which is not supported; train the adapter without "+
			"modules_to_save, and save it without save_embedding_layers", rest[foreign])
	case file.LoRA == nil:
	case isLoRA:
		file.LoRA.Alpha = config.alpha
	default:
		file.LoRA.Alpha, err = strconv.ParseFloat(file.Metadata[keyAlpha], 64)
		if err != nil {
			err = fmt.Errorf("%s is unknown; pass the adapter's directory with its %s", keyAlpha, adapterConfig)
		}
	}

	return rest, err
}

// isModelTensor reports whether a tensor beside a prompt belongs to the model, instead of being a factor
// of the prompt. Only dpt stores factors beside PEFT's embeddings, and it records its format.
func isModelTensor(f *checkpoint.File, name string) bool {
	fromPEFT := f.Has(tensorPEFT) && f.Metadata()[keyVersion] == ""
	isFactor := name == tensorA || name == tensorB
	return strings.HasPrefix(name, "base_model.") || fromPEFT && name != tensorPEFT && !isFactor
}

func (file *File) readHead(f *checkpoint.File) error {
	w, err := readFactor(f, headWeight)
	b, errBias := readFactor(f, headBias)
	if err := cmp.Or(err, errBias, w.wantMatrix()); err != nil {
		return err
	}
	if !slices.Equal(b.Shape, w.Shape[:1]) {
		return fmt.Errorf("tensor %s: shape %v, want %v", headBias, b.Shape, w.Shape[:1])
	}

	file.Dim = cmp.Or(file.Dim, w.Shape[1])
	file.Head = &Head{Weight: w.Data, Bias: b.Data, MultiLabel: file.Metadata[keyProblemType] == multiLabel}
	if text, ok := file.Metadata[keyThresholds]; ok {
		if err := json.Unmarshal([]byte(text), &file.Head.Thresholds); err != nil {
			return fmt.Errorf("metadata %s: %w", keyThresholds, err)
		}
		delete(file.Metadata, keyThresholds)
	}

	return nil
}

// outputLayer matches the modules whose output, instead of their input, has the model's width.
var outputLayer = regexp.MustCompile(`\.(o|wo|output\.dense)$`)

func (file *File) readModule(f *checkpoint.File, name string) error {
	if strings.Contains(name, "_orig_mod.") {
		return fmt.Errorf("tensor %s has the name of a compiled model, so PEFT would ignore it; remove _orig_mod. "+
			"from the names, or save the adapter from the model that torch.compile wraps", name+loraA)
	}

	a, errA := readFactor(f, name+loraA)
	b, errB := readFactor(f, name+loraB)
	if err := cmp.Or(errA, errB, a.wantMatrix(), b.wantMatrix()); err != nil {
		return err
	}

	file.LoRA = cmp.Or(file.LoRA, &LoRA{Rank: a.Shape[0]})
	m := Module{Name: strings.TrimPrefix(name, loraPrefix), Out: b.Shape[0], In: a.Shape[1]}
	m.A = a.Data
	m.B = b.Data
	file.LoRA.Modules = append(file.LoRA.Modules, m)
	file.Dim = m.In
	if outputLayer.MatchString(name) {
		file.Dim = m.Out
	}

	return nil
}

const peftLoRA, peftPrefix, featureExtraction = "LORA", "PREFIX_TUNING", "FEATURE_EXTRACTION"

// loraConfig returns the adapter_config.json of a LoRA. It lists modules by their full names, which
// describes any subset of the layers.
func (file File) loraConfig(task string, base, revision *string) map[string]any {
	var targets []string
	for _, m := range file.LoRA.Modules {
		targets = append(targets, m.Name)
	}

	slices.Sort(targets)
	return map[string]any{
		"peft_type": peftLoRA, "task_type": task, "base_model_name_or_path": base, "revision": revision,
		"r": file.LoRA.Rank, keyAlpha: file.LoRA.Alpha, "target_modules": targets,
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

package sentence

import (
	"bytes"
	"cmp"
	_ "embed" // The model card is embedded.
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"unicode"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/nn"
)

// Merged is an encoder with an adapter's LoRA factors merged into its float32 weights.
type Merged struct {
	Tensors        []checkpoint.Tensor
	Config         map[string]any // Config is the content of config.json.
	Tokenizer      tokenizer.Tokenizer
	TokenizerFiles map[string][]byte
	RowCode        string // RowCode is the Python that defines fill_template for the model card.
}

// Export writes a classifier to dir as a model of sentence-transformers, whose embedding is the
// logits. The adapter must have a head and be Mergeable. arch describes the model in ckpt.
//
// The head becomes a final Dense module. config.json gets the labels and, for a multi-label head,
// their thresholds.
//
// sentence-transformers has no module for windows, so the model truncates a source to one window.
func Export(dir string, saved adapter.File, arch nn.Architecture, ckpt *checkpoint.Model, merged Merged) error {
	tasks, templateName, err := dataset.DescribedTasks(saved.Metadata)
	if err != nil {
		return err
	}
	if len(tasks) != 1 || len(tasks[0].LabelNames()) != len(saved.Head.Bias) {
		return errors.New("the adapter does not record the labels of its head")
	}

	settings, err := tokenizer.ParseSentenceSettings(ckpt.File)
	if err != nil {
		return err
	}

	window := adapter.WindowLength(saved.Metadata)
	encoder := map[string]any{"do_lower_case": settings.Lowercase}
	if n, err := strconv.Atoi(saved.Metadata["max_source_length"]); err == nil {
		encoder["max_seq_length"] = cmp.Or(window, n)
	}
	extra := map[string][]byte{encoderFile: encode(encoder)}

	extra["README.md"], err = card(tasks[0], templateName, merged, window)
	if err != nil {
		return err
	}
	if settings.Prefix != "" {
		extra[settingsFile] = encode(map[string]any{
			"prompts": map[string]string{"default": settings.Prefix}, "default_prompt_name": "default",
		})
	}

	maps.Copy(extra, merged.TokenizerFiles)

	extra[modulesFile], err = writeModules(dir, arch.Info(), saved.Head)
	if err != nil {
		return err
	}

	config := labeledConfig(merged.Config, tasks[0].LabelNames(), saved.Head)
	return checkpoint.WriteModel(dir, config, merged.Tensors, extra)
}

// encode formats a value that consists of strings, finite numbers and parsed JSON.
func encode(v any) []byte {
	data, _ := json.MarshalIndent(v, "", "  ")
	return append(data, '\n')
}

// writeModules writes the modules after the encoder and returns modules.json. It uses the names and
// settings that all versions of sentence-transformers read.
func writeModules(dir string, info nn.Info, head *adapter.Head) ([]byte, error) {
	modules := []module{{Name: "0", Type: "sentence_transformers.models.Transformer"}}
	errs := []error{}
	add := func(class string, config any) (path string) {
		i := len(modules)
		m := module{i, strconv.Itoa(i), fmt.Sprintf("%d_%s", i, class), "sentence_transformers.models." + class}
		modules = append(modules, m)
		path = filepath.Join(dir, m.Path)
		errs = append(errs, os.MkdirAll(path, 0o777))
		errs = append(errs, fsutil.WriteFileAtomic(filepath.Join(path, "config.json"), encode(config)))
		return path
	}

	dense := func(l nn.Dense) {
		c := denseConfig{In: len(l.Weight) / len(l.Bias), Out: len(l.Bias), Bias: true, Activation: identity}
		if l.Tanh {
			c.Activation = tanh
		}
		moduleDir := add("Dense", c)
		path := filepath.Join(moduleDir, "model.safetensors")
		errs = append(errs, checkpoint.Write(path, []checkpoint.Tensor{
			checkpoint.F32("linear.weight", []int{c.Out, c.In}, l.Weight),
			checkpoint.F32("linear.bias", []int{c.Out}, l.Bias),
		}, map[string]string{"format": "pt"}))
	}

	pooling := map[string]any{"word_embedding_dimension": info.Dim, poolingModes[nn.Mean].flag: false}
	pooling[poolingModes[info.Pooling.Mode].flag] = true
	add("Pooling", pooling)
	for _, l := range info.Pooling.Dense {
		dense(l)
	}
	if info.Pooling.Normalize {
		add("Normalize", struct{}{})
	}
	dense(nn.Dense{Weight: head.Weight, Bias: head.Bias})
	return encode(modules), errors.Join(errs...)
}

// labeledConfig adds the labels to a config.json, under the names that Transformers uses.
func labeledConfig(config map[string]any, labels []string, head *adapter.Head) []byte {
	names := map[int]string{}
	ids := map[string]int{}
	for i, label := range labels {
		names[i] = label
		ids[label] = i
	}

	for _, stale := range []string{"architectures", "num_labels", "_num_labels"} {
		delete(config, stale)
	}
	// Without a class, a T5 would be expected to have its decoder.
	if family, _ := config["model_type"].(string); strings.HasSuffix(family, "t5") {
		config["architectures"] = []string{strings.ToUpper(family) + "EncoderModel"}
	}

	config["id2label"] = names
	config["label2id"] = ids
	config["problem_type"] = "single_label_classification"

	if head.MultiLabel {
		config["problem_type"] = "multi_label_classification"
		config["thresholds"] = head.Thresholds
		if head.Thresholds == nil {
			config["thresholds"] = slices.Repeat([]float32{0.5}, len(labels))
		}
	}

	return encode(config)
}

//go:embed card.md.tmpl
var cardTemplate string

// card returns a model card. internal/dev/scripts/parity/check_export.py compares its code with dpt
// predict. window is the result of adapter.WindowLength.
func card(task dataset.Task, name dataset.Template, merged Merged, window int) ([]byte, error) {
	source := cmp.Or(task.Config().Templates[name].Source, task.Config().Source)
	data := map[string]any{
		"Task": format.Markdown(task.Name()), "MultiLabel": task.MultiLabel(), "First": strconv.Quote(source),
		"Window": window, "Separator": strconv.Quote(task.ListSeparator()), "RowCode": merged.RowCode,
	}
	fields, err := task.Fields(name)
	if err != nil {
		return nil, err
	}

	if len(fields) == 2 && tokenizer.SeparatesPairs(merged.Tokenizer) && !task.TruncatesEnd(name) {
		parts := strings.SplitAfterN(source, "{"+fields[0]+"}", 2)
		second := strings.TrimLeftFunc(strings.Join(parts[1:], ""), unicode.IsSpace)
		data["First"] = strconv.Quote(parts[0])
		data["Second"] = strconv.Quote(second)
	}

	var b bytes.Buffer
	err = template.Must(template.New("").Parse(cardTemplate)).Execute(&b, data)
	return b.Bytes(), err
}

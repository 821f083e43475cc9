package export

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/nn"
)

// pretrainedConfig is the config.json that modeling_dpt.py reads.
type pretrainedConfig struct {
	ModelType    string            `json:"model_type"`
	AutoMap      map[string]string `json:"auto_map"`
	BaseModel    string            `json:"base_model"`
	BaseRevision *string           `json:"base_revision"`

	Inputs          inputs `json:"inputs"`
	MaxTargetLength int    `json:"max_target_length"`

	PromptRMSLimit float64             `json:"prompt_rms_limit"`
	PromptLayers   []adapter.Attention `json:"prompt_layers"`
	LoRAScale      float64             `json:"lora_scale,omitempty"`

	// These fields describe a head.
	Pooling     *pooling       `json:"pooling,omitempty"`
	ID2Label    map[int]string `json:"id2label,omitempty"`
	Label2ID    map[string]int `json:"label2id,omitempty"`
	ProblemType string         `json:"problem_type,omitempty"`
	Thresholds  []float32      `json:"thresholds"`

	Probe probe `json:"probe"`
}

// inputs describes how a row becomes token IDs, and how those become text.
type inputs struct {
	tokenizer.Layout
	Tasks           []task `json:"tasks"`
	Template        string `json:"template"`
	MaxSourceLength int    `json:"max_source_length"`
	WindowLength    int    `json:"window_length"`
	ShortWindow     int    `json:"short_window"`
	KeepSentinels   bool   `json:"keep_sentinels"`
}

type task struct {
	Name         string   `json:"name"`
	Source       string   `json:"source"`
	TruncatesEnd bool     `json:"truncates_end"`
	Fields       []string `json:"fields"` // Fields are those that a row needs.
	Rules        string   `json:"rules"`  // Rules selects the preprocessing of a SuperGLUE task.
	Labels       []string `json:"labels"`
	Targets      []string `json:"targets"`

	ListSeparator string `json:"list_separator"`

	// Messages is the field of a conversation, to whose last message the AppendedFields are added.
	Messages       string   `json:"messages"`
	AppendedFields []string `json:"appended_fields"`
}

type pooling struct {
	Mode      string  `json:"mode"`
	Dense     []dense `json:"dense"`
	Normalize bool    `json:"normalize"`
}

type dense struct {
	File string `json:"file"` // File is a file of the base model.
	Tanh bool   `json:"tanh"`
}

var poolingModes = [...]string{nn.Mean: "mean", nn.FirstToken: "first", nn.LastToken: "last", nn.Max: "max"}

func newPretrainedConfig(a Pretrained, ckpt *checkpoint.Model) (*pretrainedConfig, error) {
	arch, err := model.ParseArchitecture(ckpt.File)
	if err != nil {
		return nil, err
	}

	file := a.File
	c := &pretrainedConfig{
		ModelType:       modelType(file),
		AutoMap:         map[string]string{"AutoConfig": moduleName + ".DptConfig"},
		MaxTargetLength: length(file, "max_target_length", adapter.DefaultMaxTargetLength),
		PromptRMSLimit:  adapter.PrefixRMSLimit,
	}
	c.BaseModel, c.BaseRevision = adapter.SplitRevision(a.BaseModel)
	c.Inputs, err = describeInputs(file, a.Tokenizer)
	if err != nil {
		return nil, err
	}

	if file.Prefix != nil {
		unused := func(layer adapter.Attention) bool { return file.Layer(layer.Name).Length == 0 }
		c.PromptLayers = slices.DeleteFunc(slices.Clone(a.Base.Attention), unused)
	}
	if file.LoRA != nil {
		c.LoRAScale = file.LoRA.Alpha / float64(file.LoRA.Rank)
	}

	if file.Head == nil {
		c.AutoMap["AutoModelForSeq2SeqLM"] = moduleName + ".DptForSeq2SeqLM"
	} else if err := c.describeHead(file.Head, arch.Info().Pooling); err != nil {
		return nil, err
	}

	c.Probe = probe{Text: probeText, Tokens: a.Tokenizer.Encode(probeText)}
	if a.Interim {
		return c, nil
	}
	return c, c.Probe.run(file, a.Tokenizer, arch, ckpt)
}

// modelType returns the model_type of an adapter's config. Transformers asks the user to trust the
// module before it reads a config of an unknown type, even to load a plain tokenizer. Users of PEFT
// must not need the module, so their adapters have the type "dpt", which Transformers knows as that of
// a vision model. The other adapters must not load without the module.
func modelType(file adapter.File) string {
	if file.LoadsInPEFT() {
		return "dpt"
	}
	return "dpt-adapter"
}

// length returns a length in the adapter's metadata, or the fallback if it has none.
func length(file adapter.File, key string, fallback int) int {
	n, _ := strconv.Atoi(file.Metadata[key])
	return cmp.Or(max(n, 0), fallback)
}

func describeInputs(file adapter.File, tok tokenizer.Tokenizer) (inputs, error) {
	in := inputs{
		Layout:          tokenizer.LayoutOf(tok),
		MaxSourceLength: length(file, "max_source_length", adapter.DefaultMaxSourceLength),
		WindowLength:    adapter.WindowLength(file.Metadata),
		ShortWindow:     tokenizer.ShortWindow,
		KeepSentinels:   tokenizer.KeepsSentinels(tok),
	}

	tasks, template, err := dataset.DescribedTasks(file.Metadata)
	if err != nil {
		return in, err
	}
	in.Template = string(template)

	for _, t := range tasks {
		fields, err := t.Fields(template)
		if err != nil {
			return in, err
		}
		in.Tasks = append(in.Tasks, task{
			Name:           t.Name(),
			Source:         cmp.Or(t.Config().Templates[template].Source, t.Config().Source),
			TruncatesEnd:   t.TruncatesEnd(template),
			Fields:         fields,
			Rules:          t.Config().Rules,
			Labels:         t.LabelNames(),
			Targets:        t.Labels(template),
			ListSeparator:  t.ListSeparator(),
			Messages:       t.Config().Messages,
			AppendedFields: t.Config().AppendedFields(),
		})
	}
	if in.Tasks == nil {
		in.Tasks = []task{{}}
	}
	return in, nil
}

func (c *pretrainedConfig) describeHead(head *adapter.Head, p nn.Pooling) error {
	labels := c.Inputs.Tasks[0].Labels
	if len(labels) != len(head.Bias) {
		return fmt.Errorf("the head has %d classes, want its task's %d", len(head.Bias), len(labels))
	}

	c.AutoMap["AutoModelForSequenceClassification"] = moduleName + ".DptForSequenceClassification"
	c.ID2Label = map[int]string{}
	c.Label2ID = map[string]int{}
	for i, label := range labels {
		c.ID2Label[i] = label
		c.Label2ID[label] = i
	}

	c.Pooling = &pooling{Mode: poolingModes[p.Mode], Dense: []dense{}, Normalize: p.Normalize}
	for _, layer := range p.Dense {
		c.Pooling.Dense = append(c.Pooling.Dense, dense{layer.File, layer.Tanh})
	}

	c.ProblemType = "single_label_classification"
	if head.MultiLabel {
		c.ProblemType = "multi_label_classification"
		c.Thresholds = slices.Repeat([]float32{0.5}, len(labels))
		copy(c.Thresholds, head.Thresholds)
	}
	return nil
}

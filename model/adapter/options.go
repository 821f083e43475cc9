package adapter

import (
	"cmp"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/setting"
	"github.com/dptune/dpt/model/prompt"
)

// Options are the settings of an adapter. Package resolver assigns their defaults, and
// [Options.Build] sizes the adapter for a model.
type Options struct {
	Method string // Method is one of MethodNames.
	// PromptLength is the number of virtual tokens, c in the paper. Methods without a prompt ignore
	// it.
	PromptLength int
	Bottleneck   int    // Bottleneck is b in the paper, or 0 if the method has none.
	Init         string // Init is the path of an adapter to initialize from.
	InitText     string // InitText is a text whose token embeddings initialize the prompt.
	// InitFrom is one of InitFroms. Empty selects the method's default.
	InitFrom string
	InitStd  float64 // InitStd is the standard deviation of Gaussian initialization.

	// PromptLayers is one of PromptLayers. Empty selects LayersInput.
	PromptLayers string `json:",omitempty"`

	// LoRARank and LoRAAlpha are PEFT's r and lora_alpha.
	LoRARank  int     `json:",omitempty"`
	LoRAAlpha float64 `json:",omitempty"`
	// LoRATargets is a comma-separated list of module names, or AllLinear. It is empty if the
	// initial adapter supplies them; see WithLoRAOf.
	LoRATargets string `json:",omitempty"`

	// FitHead makes step 1 fit a linear head to all training examples; see FitConfig.
	FitHead bool `json:",omitempty"`
	// HeadLR is the peak learning rate of a linear head. With MethodHead, it may be zero; see
	// PeakLR.
	HeadLR float64 `json:",omitempty"`
	// ClassWeights is one of ClassWeightings. It defaults to "none".
	ClassWeights string `json:",omitempty"`
}

// InitFroms are the values of Options.InitFrom.
var InitFroms = []string{
	prompt.InitGaussian,   // Sample from a normal distribution with standard deviation InitStd.
	prompt.InitUniform,    // Sample uniformly from ±0.5, as the DPT reference implementation does.
	prompt.InitVocabulary, // Embed tokens sampled from the 5,000 most frequent (Lester et al. 2021).
	prompt.InitLabels,     // Embed the task's labels, followed by sampled tokens.
}

// ClassWeightings are the values of Options.ClassWeights.
var ClassWeightings = []string{"none", balanced}

// balanced weights classes inversely to their frequency, as scikit-learn does.
const balanced = "balanced"

// FineTunes reports whether the method trains all weights of the model.
func (o Options) FineTunes() bool { return o.Method == MethodFull }

// HasFactors reports whether the method trains low-rank factors.
func (o Options) HasFactors() bool { return IsLowRankPrompt(o.Method) || o.Method == MethodLoRA }

// NeedsHead reports whether the method trains nothing but a linear head.
func (o Options) NeedsHead() bool { return o.Method == MethodHead }

// AllowsHead reports whether the method can be combined with a linear head.
func (o Options) AllowsHead() bool { return !o.FineTunes() }

// PerLayer reports whether attention sublayers have their own prompts.
func (o Options) PerLayer() bool { return o.PromptLayers != "" && o.PromptLayers != LayersInput }

// VirtualTokens returns the number of tokens that the adapter adds to each example.
func (o Options) VirtualTokens() int {
	if o.PerLayer() {
		return 0
	}
	return o.PromptVectors()
}

// PromptVectors returns the length of each prompt, or 0 if the method has none.
func (o Options) PromptVectors() int {
	if o.promptMethod() == nil {
		return 0
	}
	return o.PromptLength
}

// promptMethod returns the method's prompt parameterization, or nil.
func (o Options) promptMethod() *prompt.Method {
	m, _ := LookupMethod(o.Method)
	return m.Prompt
}

// Initialization returns the resolved source of the initial parameters: one of InitFroms, "text",
// "file", or "model" if the adapter starts without changing the model.
func (o Options) Initialization() string {
	switch {
	case o.Init != "":
		return prompt.InitFile
	case o.promptMethod() == nil:
		return "model"
	case o.InitText != "":
		return prompt.InitText
	}
	return cmp.Or(o.InitFrom, o.promptMethod().DefaultInit)
}

// Validate checks the options that do not depend on the model or the task. It returns the first
// violation, a *setting.Error.
func (o Options) Validate() error {
	names := MethodNames()
	finiteStd := o.InitStd-o.InitStd == 0 // The difference is NaN otherwise.
	return cmp.Or(
		setting.Require(slices.Contains(names, o.Method), "method", o.Method, "one of "+strings.Join(names, ", ")),
		setting.Require(o.InitStd > 0 && finiteStd, "init-std", o.InitStd, "a positive number"),
		o.validateLayers(),
		o.validatePrompt(),
		setting.NotNegative("head-lr", o.HeadLR),
		setting.OneOf("class-weights", o.ClassWeights, ClassWeightings),
		o.validateLoRA(),
	)
}

func (o Options) validateLoRA() error {
	if o.Method == MethodLoRA {
		return cmp.Or(
			setting.Between("lora-r", o.LoRARank, 1, MaxRank),
			setting.Require(o.LoRAAlpha > 0, "lora-alpha", o.LoRAAlpha, "a positive number"))
	}
	const omit = "it omitted unless the method is " + MethodLoRA
	return cmp.Or(
		setting.Require(o.LoRARank == 0, "lora-r", o.LoRARank, omit),
		setting.Require(o.LoRAAlpha == 0, "lora-alpha", o.LoRAAlpha, omit),
		setting.Require(o.LoRATargets == "", "target-modules", o.LoRATargets, omit))
}

// validateLayers checks the settings that per-layer prompts restrict.
func (o Options) validateLayers() error {
	if err := setting.OneOf("prompt-layers", o.PromptLayers, PromptLayers); err != nil || !o.PerLayer() {
		return err
	}
	const why = ", because per-layer prompts are not token embeddings"
	return cmp.Or(
		setting.Require(IsLowRankPrompt(o.Method),
			"prompt-layers", o.PromptLayers, "input unless the method is a low-rank prompt, such as dpt"),
		setting.Require(o.InitText == "", "init-text", o.InitText, "it omitted"+why),
		setting.Require(o.InitFrom == "" || o.InitFrom == prompt.InitGaussian, "init-from", o.InitFrom, "gaussian"+why))
}

// validatePrompt checks the prompt's size and initialization against the method.
func (o Options) validatePrompt() error {
	method := o.promptMethod()
	omit := "it omitted with method " + o.Method
	hasBottleneck := method != nil && method.Bottleneck != nil
	bottleneck := setting.Require(o.Bottleneck == 0, "bottleneck", o.Bottleneck, omit)
	if hasBottleneck {
		bottleneck = setting.Between("bottleneck", o.Bottleneck, 1, 1<<20)
	}
	if method == nil {
		omit += ", which starts from the model's weights"
		return cmp.Or(
			setting.Require(o.Init == "" || !o.FineTunes(), "init", o.Init, omit),
			setting.Require(o.InitText == "", "init-text", o.InitText, omit),
			setting.Require(o.InitFrom == "", "init-from", o.InitFrom, omit),
			bottleneck)
	}

	unsupported := func(from string) bool { return !slices.Contains(method.Inits, from) }
	supported := slices.DeleteFunc(slices.Clone(InitFroms), unsupported)
	name := "init-from"
	found := o.InitFrom
	if o.Init != "" {
		name = "init"
		found = o.Init
	} else if o.InitText != "" {
		name = "init-text"
		found = o.InitText
	}

	return cmp.Or(
		setting.Between("prompt-length", o.PromptLength, 1, MaxPromptLength),
		bottleneck,
		setting.Require(o.InitFrom == "" || name == "init-from",
			"init-from", o.InitFrom, "it omitted when init or init-text is set"),
		setting.OneOf("init-from", o.InitFrom, InitFroms),
		setting.Require(o.Init == "" || o.InitText == "", "init-text", o.InitText, "it omitted when init is set"),
		setting.Require(slices.Contains(method.Inits, o.Initialization()),
			name, found, strings.Join(supported, " or ")+" with method "+o.Method))
}

// ValidateHead checks the options against the presence of a linear head.
func (o Options) ValidateHead(linear bool) error {
	if linear {
		return cmp.Or(
			setting.Require(o.AllowsHead(),
				"head", "linear", "lm with method ft; use method lora to adapt the encoder"),
			setting.Require(o.HeadLR > 0 || o.NeedsHead(), "head-lr", o.HeadLR, "a positive number"))
	}
	const omit = "it omitted without a linear head"
	return cmp.Or(
		setting.Require(!o.NeedsHead(), "head", "lm", "linear, because method head trains nothing else"),
		setting.Require(o.HeadLR == 0, "head-lr", o.HeadLR, omit),
		setting.Require(o.ClassWeights != balanced, "class-weights", o.ClassWeights, omit))
}

// Classes describes the training labels of a job with a linear head.
type Classes struct {
	Counts     []int // Counts holds the number of examples of each class.
	Examples   int
	Folds      int // Folds is as in FitConfig.
	MultiLabel bool
	// FeatureScale is the typical magnitude of the backbone's features; see HeadConfig.
	FeatureScale float64
}

// PeakLR returns the job's peak learning rate, given the optimizer's. A head alone has only one
// rate, which either setting selects.
func (o Options) PeakLR(lr float64) float64 {
	if o.NeedsHead() {
		return cmp.Or(o.HeadLR, lr)
	}
	return lr
}

// Build returns the adapter that valid options select for a model. classes is nil without a
// linear head, and lr is the optimizer's peak learning rate.
func (o Options) Build(base Base, classes *Classes, lr float64) (*Adapter, error) {
	c := Config{Method: o.Method, Dim: base.Dim, PromptLength: o.PromptVectors(), Bottleneck: o.Bottleneck}
	if o.PerLayer() {
		c.PromptLayers = o.PromptLayers
	}

	if o.Method == MethodLoRA {
		targets := strings.Split(strings.ReplaceAll(o.LoRATargets, " ", ""), ",")
		c.LoRA = &LoRAConfig{Rank: o.LoRARank, Alpha: o.LoRAAlpha, Targets: targets}
	}

	if classes != nil {
		c.Head = o.head(cmp.Or(base.Features, base.Dim), *classes, lr)
	}
	return New(c, base)
}

func (o Options) head(dim int, c Classes, lr float64) *HeadConfig {
	h := &HeadConfig{
		Classes: len(c.Counts), Dim: dim, MultiLabel: c.MultiLabel,
		LR: o.HeadLR, FeatureScale: c.FeatureScale,
	}
	if o.FitHead {
		h.Fit = &FitConfig{Examples: c.Examples, Folds: c.Folds}
	}
	if o.NeedsHead() {
		h.LR = o.PeakLR(lr)
	}

	if o.ClassWeights != balanced {
		return h
	}

	// The weight is n/(classes·count) or, for a multi-label head, the ratio of negatives to positives.
	for _, count := range c.Counts {
		weight := float64(c.Examples) / float64(h.Classes) / float64(max(count, 1))
		if h.MultiLabel {
			weight = float64(max(c.Examples-count, 1)) / float64(max(count, 1))
		}
		h.ClassWeights = append(h.ClassWeights, weight)
	}

	return h
}

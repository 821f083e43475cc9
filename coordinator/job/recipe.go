package job

import (
	"cmp"
	"embed"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/optim"
	"github.com/dptune/dpt/model/prompt"
)

// Recipes lists the values of Settings.Recipe. A recipe is a named set of defaults.
var Recipes = []string{"paper", "fast", "demo"}

//go:embed recipes/*.toml
var recipeFiles embed.FS

// recipe is a file in the recipes directory. Its keys are the TOML names of Settings.
type recipe struct {
	Defaults map[string]any
	Method   map[string]map[string]any // Method overrides Defaults for one method.
	// Custom applies next, to tasks other than SuperGLUE.
	Custom map[string]any
	// Linear applies next if the head is linear: first its table "all", then that of the method.
	Linear map[string]map[string]any
	// Generation applies instead of Linear, by method, to a custom task that uses the decoder.
	Generation map[string]map[string]any
	// Conversation applies next, if a task's rows are conversations.
	Conversation map[string]any
	// Rates holds the learning rate without a linear head, by optimizer and by method or "per-layer".
	// Only the base recipe has it.
	Rates map[string]map[string]float64
	// DecoderRates overrides Rates for decoder-only models.
	DecoderRates map[string]map[string]float64 `toml:"decoder-rates"`
	// Family applies last. It has the same tables as Linear for each kind of backbone.
	Family map[string]map[string]map[string]any
}

// These are the values of Settings.Family.
const (
	FamilyEncoderDecoder = "encoder-decoder"
	FamilyEncoder        = "encoder"
	FamilyDecoder        = "decoder"
)

// FamilyOf returns the value of Settings.Family for a model.
func FamilyOf(info nn.Info) string {
	switch {
	case info.DecoderOnly:
		return FamilyDecoder
	case info.Generates:
		return FamilyEncoderDecoder
	}
	return FamilyEncoder
}

// promptSettings are those that only a prompt uses, and stepSettings those that only gradient steps
// use.
var (
	promptSettings = []string{
		"prompt-length", "prompt-layers", "bottleneck", "init", "init-from", "init-text", "init-std",
	}
	stepSettings = []string{
		"lr", "head-lr", "optimizer", "warmup", "weight-decay", "max-grad-norm", "batch-size", "micro-batch",
		"patience",
	}
)

// supersededBy lists the explicit settings that disable a recipe's value for another setting.
var supersededBy = map[string][]string{
	"init-from":     {"init", "init-text", "init-std"},
	"prompt-layers": {"init-from", "init-text"},
	"step-limit":    {"epochs", "steps"},
	"eval-count":    {"eval-every"},
	"eval-sample":   {"eval-every"},
}

// ApplyRecipe overwrites s with the values of s.Recipe for s.Method, except for the settings for
// which explicit returns true. explicit receives kebab-case names such as "prompt-length" and may
// be nil. Set the model, data, task and method first.
//
// An empty s.Recipe selects "demo" for the embedded model or data, "paper" for SuperGLUE with T5
// and otherwise "fast". A job stores the resolved values, so later changes to a recipe do not
// affect it.
func (s *Settings) ApplyRecipe(explicit func(name string) bool) error {
	if explicit == nil {
		explicit = func(string) bool { return false }
	}

	tasks, err := ParseTasks(s.Task, s.TaskConfigs...)
	if err != nil {
		return err
	}
	if s.Family == "" && s.Model != "" {
		if arch, err := model.ReadArchitecture(s.Model); err == nil { // Load reports an invalid model.
			s.Family = FamilyOf(arch.Info())
		}
	}

	s.Recipe = cmp.Or(s.Recipe, s.defaultRecipe(tasks))
	if !slices.Contains(Recipes, s.Recipe) {
		return &SettingError{Name: "recipe", Found: s.Recipe, Want: "one of " + strings.Join(Recipes, ", ")}
	}

	var base, r recipe
	for name, into := range map[string]*recipe{"base": &base, s.Recipe: &r} {
		if _, err := toml.DecodeFS(recipeFiles, "recipes/"+name+".toml", into); err != nil {
			return fmt.Errorf("recipe %s: %w", name, err)
		}
	}

	family := r.Family[s.Family]
	if method, ok := family["all"]["method"].(string); ok && !explicit("method") &&
		!slices.ContainsFunc(promptSettings, explicit) {
		s.Method = method
	}

	values := map[string]any{}
	for _, table := range []map[string]any{base.Defaults, base.Method[s.Method], r.Defaults, r.Method[s.Method]} {
		maps.Copy(values, table)
	}

	if !allHaveTemplate(tasks, dataset.Paper) {
		maps.Copy(values, r.Custom)
	}

	maps.Copy(values, family["all"])
	if head, ok := values["head"].(string); ok && !explicit("head") {
		s.Head = head
	}

	if s.linearHead(tasks) {
		maps.Copy(values, r.Linear["all"])
		maps.Copy(values, r.Linear[s.Method])
	} else if !allHaveTemplate(tasks, dataset.Paper) {
		maps.Copy(values, r.Generation[s.Method])
	}

	if slices.ContainsFunc(tasks, dataset.Task.Conversational) {
		maps.Copy(values, r.Conversation)
	}

	maps.Copy(values, family["all"])
	maps.Copy(values, family[s.Method])
	delete(values, "method")
	maps.DeleteFunc(values, func(name string, _ any) bool {
		return explicit(name) || slices.ContainsFunc(supersededBy[name], explicit)
	})

	if name, ok := values["template"].(string); ok && !allHaveTemplate(tasks, dataset.Template(name)) {
		delete(values, "template")
	}
	if err := s.set(values); err != nil {
		return fmt.Errorf("recipe %s: %w", s.Recipe, err)
	}

	variant := s.Method
	if s.PerLayer() {
		variant = "per-layer"
		if !explicit("init-from") {
			s.InitFrom = "" // Per-layer prompts have only one initialization.
		}
	}

	optimizer := cmp.Or(s.Optimizer, optim.AdamW)
	lr := base.Rates[optimizer][variant]
	if s.Family == FamilyDecoder {
		lr = cmp.Or(base.DecoderRates[optimizer][variant], lr)
	}
	if lr > 0 && !explicit("lr") && !s.linearHead(tasks) && family[s.Method]["lr"] == nil {
		s.LR = lr
	}
	if !explicit("micro-batch") {
		s.MicroBatch = min(s.MicroBatch, s.BatchSize)
	}

	return nil
}

// UnusedSettings maps the name of each explicit setting that has no effect to the reason.
func (s Settings) UnusedSettings(explicit func(name string) bool) map[string]string {
	unused := map[string]string{}
	add := func(applies bool, reason string, names ...string) {
		for _, name := range names {
			if applies && explicit(name) {
				unused[name] = reason
			}
		}
	}

	add(s.OnlyFitsHead(), "the head is fitted without gradient steps; add --epochs, or choose --method lora or dpt",
		stepSettings...)
	add(s.Initialization() == prompt.InitUniform, "the initialization is uniform; add --init-from gaussian", "init-std")
	add(s.PromptVectors() == 0, "method "+s.Method+" has no prompt; omit the flag", "prompt-length", "init-std")
	add(s.Steps > 0, "--steps overrides it; pass only one of them", "epochs")

	return unused
}

// OnlyFitsHead reports whether the job ends after the step that fits its head.
func (s Settings) OnlyFitsHead() bool {
	return s.FitHead && s.NeedsHead() && cmp.Or(s.Steps, s.StepLimit) == 1
}

func (s *Settings) defaultRecipe(tasks []dataset.Task) string {
	switch {
	case s.Model == "" || s.Data == "":
		return "demo"
	case allHaveTemplate(tasks, dataset.Paper) && s.Family != FamilyEncoder && s.Family != FamilyDecoder:
		return "paper"
	}
	return "fast"
}

// set assigns values to the fields with the given TOML names.
func (s *Settings) set(values map[string]any) error {
	text, err := toml.Marshal(values)
	if err != nil {
		return err
	}
	meta, err := toml.Decode(string(text), s)
	if unknown := meta.Undecoded(); err == nil && len(unknown) > 0 {
		return fmt.Errorf("unknown setting %s", unknown[0])
	}
	return err
}

func allHaveTemplate(tasks []dataset.Task, name dataset.Template) bool {
	return !slices.ContainsFunc(tasks, func(t dataset.Task) bool { return !slices.Contains(t.Templates(), name) })
}

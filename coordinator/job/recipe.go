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
	// Linear applies last if the head is linear: first its table "all", then that of the method.
	Linear map[string]map[string]any
}

// supersededBy lists the explicit settings that disable a recipe's value for another setting.
var supersededBy = map[string][]string{
	"init-from":   {"init", "init-text", "init-std"},
	"step-limit":  {"epochs", "steps"},
	"eval-count":  {"eval-every"},
	"eval-sample": {"eval-every"},
}

// ApplyRecipe overwrites s with the values of s.Recipe for s.Method, except for the settings for
// which explicit returns true. explicit receives kebab-case names such as "prompt-length" and may
// be nil. Set the model, data, task and method first.
//
// An empty s.Recipe selects "demo" for the embedded model or data, "paper" for SuperGLUE and "fast"
// for other tasks. A job stores the resolved values, so later changes to a recipe do not affect it.
func (s *Settings) ApplyRecipe(explicit func(name string) bool) error {
	if explicit == nil {
		explicit = func(string) bool { return false }
	}
	tasks, err := ParseTasks(s.Task, s.TaskConfigs...)
	if err != nil {
		return err
	}
	s.Recipe = cmp.Or(s.Recipe, s.defaultRecipe(tasks))
	if !slices.Contains(Recipes, s.Recipe) {
		return &SettingError{Name: "recipe", Found: s.Recipe, Want: "one of " + strings.Join(Recipes, ", ")}
	}
	var r recipe
	values := map[string]any{}
	for _, name := range []string{"base", s.Recipe} {
		r = recipe{}
		if _, err := toml.DecodeFS(recipeFiles, "recipes/"+name+".toml", &r); err != nil {
			return fmt.Errorf("recipe %s: %w", name, err)
		}
		maps.Copy(values, r.Defaults)
		maps.Copy(values, r.Method[s.Method])
	}
	if !allHaveTemplate(tasks, dataset.Paper) {
		maps.Copy(values, r.Custom)
	}
	if head, ok := values["head"].(string); ok && !explicit("head") {
		s.Head = head
	}
	if s.linearHead(tasks) {
		maps.Copy(values, r.Linear["all"])
		maps.Copy(values, r.Linear[s.Method])
	}
	if s.PerLayer() {
		delete(values, "init-from") // Per-layer prompts have only one initialization.
	}
	maps.DeleteFunc(values, func(name string, _ any) bool {
		return explicit(name) || slices.ContainsFunc(supersededBy[name], explicit)
	})
	if name, ok := values["template"].(string); ok && !allHaveTemplate(tasks, dataset.Template(name)) {
		delete(values, "template")
	}
	if err := s.set(values); err != nil {
		return fmt.Errorf("recipe %s: %w", s.Recipe, err)
	}
	if !explicit("micro-batch") {
		s.MicroBatch = min(s.MicroBatch, s.BatchSize)
	}
	return nil
}

func (s *Settings) defaultRecipe(tasks []dataset.Task) string {
	switch {
	case s.Model == "" || s.Data == "":
		return "demo"
	case allHaveTemplate(tasks, dataset.Paper):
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

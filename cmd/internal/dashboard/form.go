package dashboard

import (
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/dptune/dpt/coordinator/job"
)

// formFields returns pointers to the settings that the submit form can set, by field name.
func formFields(s *job.Settings) map[string]any {
	return map[string]any{
		"task": &s.Task, "model": &s.Model, "data": &s.Data, "method": &s.Method, "lr": &s.LR, "seed": &s.Seed,
		"steps": &s.Steps, "epochs": &s.Epochs, "batch-size": &s.BatchSize, "prompt-length": &s.PromptLength,
		"eval-every": &s.EvalEvery, "max-target-length": &s.MaxTargetLength,
	}
}

// parseSubmitForm converts the submit form to settings. Empty fields get the recipe's defaults.
func parseSubmitForm(r *http.Request) (job.Settings, error) {
	s := job.DefaultSettings()
	if err := r.ParseForm(); err != nil {
		return s, err
	}
	fields := formFields(&s)
	for name := range r.PostForm {
		value := r.PostForm.Get(name)
		if name == "name" || value == "" {
			continue
		}
		switch field := fields[name].(type) {
		case nil:
			return s, fmt.Errorf("unknown setting %.50q", name)
		case *string:
			*field = value
		default:
			if json.Unmarshal([]byte(value), field) != nil {
				return s, fmt.Errorf("%s: got %.50q, want a number", name, value)
			}
		}
	}
	err := s.ApplyRecipe(func(name string) bool { return r.PostForm.Get(name) != "" })
	return s, err
}

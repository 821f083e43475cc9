package job

import (
	"fmt"

	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/t5"
)

// FineTunes reports whether the job trains all weights.
func (s Spec) FineTunes() bool { return s.Method == FineTuning }

// validateNoPrompt rejects the prompt settings for a method that has no prompt.
func (s Settings) validateNoPrompt() error {
	for _, r := range []struct{ name, found string }{
		{"init", s.Init},
		{"init-text", s.InitText},
		{"init-from", s.InitFrom},
	} {
		if r.found != "" && (r.name != "init" || s.Method == FineTuning) {
			return &SettingError{
				Name:  r.name,
				Found: r.found,
				Want:  "none with method " + s.Method + ", which starts from the model's weights",
			}
		}
	}
	if s.Bottleneck > 0 {
		return &SettingError{Name: "bottleneck", Found: fmt.Sprint(s.Bottleneck), Want: "none with method " + s.Method}
	}
	return nil
}

// allWeights returns the model's weights as the initial parameters of full fine-tuning.
func (j *Job) allWeights(m *checkpoint.Model) ([]float32, error) {
	config, err := t5.ParseConfig(m.Config())
	if err != nil {
		return nil, err
	}
	j.Layout = config.Parameters(t5.Tied(m))
	var parameters int64
	for _, p := range j.Layout {
		parameters += int64(p.Size())
	}
	if err := checkStateMemory(parameters); err != nil {
		return nil, err
	}
	return t5.ReadAll(config, m)
}

package job

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/model/prompt"
)

// Method is a training method: a prompt parameterization, LoRA, a linear probe or full fine-tuning.
type Method struct {
	Name    string         // Name is the value of Settings.Method.
	Title   string         // Title is the display name.
	Summary string         // Summary is a short description for help text.
	Prompt  *prompt.Method // Prompt is nil if the method has no prompt.
}

// FineTuning is the method that trains all weights instead of a prompt.
const FineTuning = coordpb.FineTuning

// These methods keep the model frozen but have no prompt.
const (
	LoRA     = "lora"
	HeadOnly = "head"
)

// hasPrompt reports whether the method trains a prompt.
func (s Settings) hasPrompt() bool { return slices.Contains(prompt.Names(), s.Method) }

var fineTuning = Method{
	Name:    FineTuning,
	Title:   "Fine-Tuning",
	Summary: "full fine-tuning: all weights of the model, no prompt",
}

// Methods returns the methods in the order in which tables and figures show them: full fine-tuning,
// the prompts, then the others.
func Methods() []Method {
	list := []Method{fineTuning}
	for _, m := range prompt.Methods() {
		list = append(list, Method{Name: m.Name, Title: m.Title, Summary: m.Summary, Prompt: &m})
	}
	return append(list,
		Method{Name: LoRA, Title: "LoRA", Summary: "low-rank updates of linear layers"},
		Method{Name: HeadOnly, Title: "Linear Probe", Summary: "only a linear head on the frozen encoder"})
}

// MethodNames returns the names of the methods, sorted.
func MethodNames() []string {
	var names []string
	for _, m := range Methods() {
		names = append(names, m.Name)
	}
	slices.Sort(names)
	return names
}

// LookupMethod returns the named method.
func LookupMethod(name string) (Method, error) {
	for _, m := range Methods() {
		if m.Name == name {
			return m, nil
		}
	}
	return Method{}, fmt.Errorf("unknown method %q, want one of %s", name, strings.Join(MethodNames(), ", "))
}

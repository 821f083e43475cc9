package adapter

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/model/prompt"
)

// These are the methods other than the prompt parameterizations of package prompt.
const (
	MethodFull = "ft"   // MethodFull trains all weights of the model.
	MethodLoRA = "lora" // MethodLoRA trains low-rank updates of linear layers.
	MethodHead = "head" // MethodHead trains only a linear head.
)

// PerLayerDPT is the name that users give to DPT with a prompt in every attention sublayer. It is not
// one of [Methods]: options and files record it as prompt.DPT with their prompt layers.
const PerLayerDPT = "per-layer-dpt"

// MethodKey is the entry of an adapter's metadata that names its method.
const MethodKey = "method"

// Method is a training method: a prompt parameterization, LoRA, a linear probe or full fine-tuning.
type Method struct {
	Name    string         // Name is the value of Options.Method.
	Title   string         // Title is the display name.
	Summary string         // Summary is a short description for help text.
	Prompt  *prompt.Method // Prompt is nil if the method has no prompt.
}

// Methods returns the methods in the order in which tables and figures show them: full fine-tuning,
// the prompts, then the others.
func Methods() []Method {
	list := []Method{{
		Name: MethodFull, Title: "Fine-Tuning", Summary: "full fine-tuning: all weights of the model, no prompt",
	}}
	for _, m := range prompt.Methods {
		list = append(list, Method{Name: m.Name, Title: m.Title, Summary: m.Summary, Prompt: m})
	}
	return append(list,
		Method{Name: MethodLoRA, Title: "LoRA", Summary: "low-rank updates of linear layers"},
		Method{Name: MethodHead, Title: "Linear Probe", Summary: "only a linear head on the frozen encoder"})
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

// MethodChoices returns the sorted names from which a user chooses: [MethodNames] and [PerLayerDPT].
func MethodChoices() []string {
	names := append(MethodNames(), PerLayerDPT)
	slices.Sort(names)
	return names
}

// MethodOf returns the value of Options.Method for one of [MethodChoices].
func MethodOf(choice string) string {
	if choice == PerLayerDPT {
		return prompt.DPT
	}
	return choice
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

// IsLowRankPrompt reports whether the named method computes a prompt from low-rank factors, as DPT
// does.
func IsLowRankPrompt(method string) bool {
	m, err := prompt.Lookup(method)
	return err == nil && m.HasFactors()
}

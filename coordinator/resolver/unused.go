package resolver

import (
	"slices"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/prompt"
)

// Unused maps the name of each setting that the user chose, but that has no effect, to the reason.
func (r *Resolved) Unused() map[string]string {
	reasons := r.ineffective()
	unused := map[string]string{}
	for _, origin := range r.Origins {
		if origin.Source == FromUser && reasons[origin.Name] != "" {
			unused[origin.Name] = reasons[origin.Name]
		}
	}
	return unused
}

// Effective returns the origins of the settings that affect the job. It omits those that are unset.
func (r *Resolved) Effective() (origins []Origin) {
	reasons := r.ineffective()
	for _, origin := range r.Origins {
		isSet := origin.Source == FromUser || origin.Value != "" && origin.Value != "0"
		if isSet && reasons[origin.Name] == "" {
			origins = append(origins, origin)
		}
	}
	return origins
}

// ineffective maps the name of each setting that has no effect on the job to the reason.
func (r *Resolved) ineffective() map[string]string {
	reasons := map[string]string{}
	if r.OnlyFitsHead() {
		for _, name := range stepSettings {
			reasons[name] = "the head is fitted without gradient steps; add --epochs, or choose --method lora or " +
				adapter.PerLayerDPT
		}
	}
	if r.OnlyFitsHead() && r.EvalEvery > 0 {
		reasons["eval-every"] = "the head is evaluated once, after its fit; omit the flag"
	}
	comparesHeads := r.EvalFirst && r.InitialAdapter != nil && r.InitialAdapter.LinearHead
	if r.OnlyFitsHead() && r.Method == adapter.MethodHead && !comparesHeads {
		reasons["init"] = "the fit replaces the initial head; pass its model as --model instead"
	}
	if r.Head == job.HeadLinear && !r.EvalUntuned {
		reasons["max-target-length"] = "a linear head generates no text; omit the flag"
	}

	if r.copiesInitialPrompt() {
		reasons["init-std"] = "the prompt is copied from the initial adapter; omit the flag"
	}
	if r.Initialization() == prompt.InitUniform {
		reasons["init-std"] = "the initialization is uniform; add --init-from gaussian"
	}
	if r.PromptVectors() == 0 {
		reasons["prompt-length"] = "method " + r.Method + " has no prompt; omit the flag"
		reasons["init-std"] = reasons["prompt-length"]
	}
	if r.asksForRounding() && !r.RoundsGradients {
		reasons["exact-gradients"] = "only the methods per-layer-dpt and lora can round their gradients"
	}
	if r.Steps > 0 {
		reasons["epochs"] = "--steps overrides it; pass only one of them"
	}

	return reasons
}

// asksForRounding reports whether the user turned off exact gradients.
func (r *Resolved) asksForRounding() bool {
	return slices.Contains(r.Origins, Origin{Name: "exact-gradients", Value: "false", Source: FromUser})
}

// copiesInitialPrompt reports whether the job has the parameterization of its initial adapter. Only
// then does it inherit the bottleneck.
func (r *Resolved) copiesInitialPrompt() bool {
	return slices.ContainsFunc(r.Origins, func(origin Origin) bool {
		return origin.Name == "bottleneck" && origin.Source == FromInitialAdapter
	})
}

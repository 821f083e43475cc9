package job

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/dptune/dpt/model/optim"
)

// The functions in this file convert the JSON in state directories of version 0.1.0. They return
// anything else unchanged, including invalid JSON.

type object = map[string]json.RawMessage

// upgradeRequest renames the optimizer's settings and adds those that were constants.
func upgradeRequest(data []byte) []byte {
	var request object
	if json.Unmarshal(data, &request) != nil || request["WeightDecay"] == nil {
		return data
	}

	renamed := map[string]string{"LR": "lr", "WeightDecay": "weight_decay", "MaxGradNorm": "max_grad_norm"}
	for old, name := range renamed {
		request[name] = request[old]
		delete(request, old)
	}

	adam := optim.NewAdamW(0, 0)
	request["adam_beta1"] = mustMarshal(adam.Beta1)
	request["adam_beta2"] = mustMarshal(adam.Beta2)
	request["adam_epsilon"] = mustMarshal(adam.Epsilon)
	return mustMarshal(request)
}

// upgradeSpec removes the copy of T5's dimensions from a LoRA config, and the size of a head's
// closed-form fit. The request of such a job lacks Options.FitHead, so it resumes without any fit.
func upgradeSpec(data []byte) []byte {
	var spec object
	if json.Unmarshal(data, &spec) != nil {
		return data
	}

	for name, keys := range map[string][]string{
		"lora": {"d_model", "inner_dim", "d_ff", "num_layers", "num_decoder_layers"},
		"head": {"fit_examples"},
	} {
		var part object
		if json.Unmarshal(spec[name], &part) == nil {
			maps.DeleteFunc(part, func(key string, _ json.RawMessage) bool { return slices.Contains(keys, key) })
			spec[name] = mustMarshal(part)
		}
	}

	return mustMarshal(spec)
}

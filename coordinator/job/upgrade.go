package job

import (
	"encoding/json"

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
	request["adam_beta1"], request["adam_beta2"] = mustMarshal(adam.Beta1), mustMarshal(adam.Beta2)
	request["adam_epsilon"] = mustMarshal(adam.Epsilon)
	return mustMarshal(request)
}

// upgradeSpec removes the copy of T5's dimensions from a LoRA config.
func upgradeSpec(data []byte) []byte {
	var spec, lora object
	if json.Unmarshal(data, &spec) != nil || json.Unmarshal(spec["lora"], &lora) != nil {
		return data
	}
	for _, key := range []string{"d_model", "inner_dim", "d_ff", "num_layers", "num_decoder_layers"} {
		delete(lora, key)
	}
	spec["lora"] = mustMarshal(lora)
	return mustMarshal(spec)
}

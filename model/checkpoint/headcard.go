package checkpoint

import (
	"fmt"
	"strings"
)

// describe lists the parts of the adapter for its model card.
func (p Adapter) describe() string {
	var parts []string
	if p.Length > 0 {
		parts = append(parts, fmt.Sprintf("%d virtual tokens of dimension %d", p.Length, p.Dim))
	}
	if l := p.LoRA; l != nil {
		parts = append(parts, fmt.Sprintf("LoRA of rank %d on %d modules", l.Rank, len(l.Modules)))
	}
	if p.Head != nil {
		parts = append(parts, fmt.Sprintf("a linear head with %d classes", len(p.Head.Bias)))
	}
	return strings.Join(parts, " and ")
}

// headSnippet returns Python code that defines predict(**fields) for an adapter with a head, which
// PEFT cannot apply by itself. base holds the Python arguments of from_pretrained.
func headSnippet(p Adapter, base string) string {
	var imports, lora, prompt string
	if p.LoRA != nil {
		imports, lora = "from peft import PeftModel\n", "model = PeftModel.from_pretrained(model, \"ADAPTER\")\n"
	}
	if p.Length > 0 {
		prompt = "    x = torch.cat([tensors[\"prompt_embeddings\"][None], x], dim=1)\n"
	}
	choose := `labels[logits(text).argmax()]`
	if p.Head.MultiLabel {
		choose = `[label for label, z in zip(labels, logits(text)) if z > 0]`
	}
	return fmt.Sprintf(`import json
import torch
%[2]sfrom safetensors import safe_open
from transformers import AutoModelForTextEncoding, AutoTokenizer

tokenizer = AutoTokenizer.from_pretrained(%[1]s)
model = AutoModelForTextEncoding.from_pretrained(%[1]s).float()
%[3]swith safe_open("ADAPTER/adapter_model.safetensors", "pt") as f:
    tensors, metadata = {name: f.get_tensor(name) for name in f.keys()}, f.metadata()
task = json.loads(metadata["tasks"])[0]
template = task.get("templates", {}).get(metadata["template"], task)["source"]
labels = [label["name"] for label in task["labels"]]

def logits(text):
    limit = int(metadata.get("max_source_length", 256))
    ids = tokenizer(text, truncation=True, max_length=limit, return_tensors="pt").input_ids
    x = model.get_input_embeddings()(ids)
%[4]s    features = model(inputs_embeds=x).last_hidden_state[0, -ids.shape[1]:].mean(dim=0)
    return tensors["head.weight"] @ features + tensors["head.bias"]

@torch.no_grad()
def predict(**fields):
    text = template.format(**fields)
    return %[5]s
`, base, imports, lora, prompt, choose)
}

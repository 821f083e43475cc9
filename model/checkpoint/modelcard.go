package checkpoint

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
)

// adapterCard is the file name of the model card.
const adapterCard = "README.md"

// Fact is a line of a model card, such as {"training data", "250 examples"}.
type Fact struct{ Name, Value string }

// metadataFacts maps prompt metadata keys to model card labels.
var metadataFacts = []Fact{
	{"task", "task"},
	{"template", "template"},
	{"method", "method"},
	{"step", "trained steps"},
	{"max_source_length", "maximum source tokens"},
	{"max_target_length", "maximum target tokens"},
	{"seed", "seed"},
	{"model_digest", "SHA-256 of the model's weights"},
}

// card renders a model card that describes the prompt and how to load it.
func card(p Adapter, baseModel string, about []Fact) []byte {
	var b strings.Builder
	pipeline, tag, title := "text2text-generation", "prompt-tuning", "Soft prompt"
	if p.Head != nil {
		pipeline = "text-classification"
	}
	if p.LoRA != nil {
		tag, title = "lora", "LoRA"
	} else if p.Length == 0 {
		tag, title = "linear-probe", "Linear probe"
	}
	fmt.Fprintf(&b, "---\nlibrary_name: peft\npipeline_tag: %s\n", pipeline)
	if baseModel != "" {
		name, _ := json.Marshal(baseModel) // a JSON string is a YAML string
		fmt.Fprintf(&b, "base_model: %s\n", name)
	}
	fmt.Fprintf(&b, "tags:\n- %s\n- t5\n---\n\n", tag)
	if task := p.Metadata["task"]; task != "" {
		title += " for " + cell(task)
	}
	fmt.Fprintf(&b, "# %s\n\nThis adapter adds %s to a frozen T5.\n\n", title, p.describe())
	b.WriteString("| | |\n|---|---|\n")
	for _, f := range metadataFacts {
		if v := p.Metadata[f.Name]; v != "" {
			about = append(about, Fact{f.Value, v})
		}
	}
	for _, f := range about {
		fmt.Fprintf(&b, "| %s | %s |\n", cell(f.Name), cell(f.Value))
	}
	var tasks bytes.Buffer
	if json.Indent(&tasks, []byte(p.Metadata["tasks"]), "", "  ") == nil {
		fmt.Fprintf(&b, "\n## Template and labels\n\nFormat inputs with `source`, or with the entry of `templates` "+
			"named above.\n\n```json\n%s\n```\n", &tasks)
	}
	base := "the model that it was trained on"
	if baseModel != "" {
		base = baseModel
	}
	quoted, _ := json.Marshal(base) // a JSON string is a Python string
	if p.Head != nil {
		fmt.Fprintf(&b, "\n## How to use it\n\nReplace ADAPTER with this directory:\n\n```python\n%s```\n",
			headSnippet(p, string(quoted)))
		return []byte(b.String())
	}
	fmt.Fprintf(&b, `
## How to use it

With Transformers and PEFT, where ADAPTER is this directory:

`+"```python"+`
from peft import PeftModel
from transformers import T5ForConditionalGeneration

model = T5ForConditionalGeneration.from_pretrained(%s)
model = PeftModel.from_pretrained(model, "ADAPTER")
`+"```"+`

With DPT: `+"`dpt predict --model MODEL --prompt ADAPTER`"+`.
`, quoted)
	return []byte(b.String())
}

// cell escapes text for a Markdown table.
func cell(text string) string {
	return strings.NewReplacer("|", `\|`, "\n", " ", "\r", " ").Replace(text)
}

package adapter

import (
	"bytes"
	"cmp"
	_ "embed" // The Python snippet is embedded.
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/template"
)

// adapterCard is the file name of the model card.
const adapterCard = "README.md"

// snippet is the template of Python code that defines predict(**fields).
// internal/scripts/parity/check_clients.py compares it with dpt predict.
//
//go:embed modelcard.py.tmpl
var snippet string

// decoderSnippet replaces snippet for a decoder-only model.
//
//go:embed modelcard_decoder.py.tmpl
var decoderSnippet string

// Fact is a line of a model card, such as {"training data", "250 examples"}.
type Fact struct{ Name, Value string }

// metadataFacts maps metadata keys to model card labels.
var metadataFacts = []Fact{
	{"task", "task"},
	{"template", "template"},
	{"method", "method"},
	{"step", "trained steps"},
	{"max_source_length", "maximum source tokens"},
	{WindowLengthKey, "maximum tokens without windows"},
	{"max_target_length", "maximum target tokens"},
	{"truncation", "truncation"},
	{"decoding", "decoding"},
	{"seed", "seed"},
	{"model_digest", "SHA-256 of the model's weights"},
}

// card renders a model card that describes the adapter and how to load it.
func card(file File, model Base, baseModel string, revision *string, about []Fact) []byte {
	var b strings.Builder
	pipeline := "text2text-generation"
	tag := "prompt-tuning"
	title := "Soft prompt"

	if file.Head != nil {
		pipeline = "text-classification"
	} else if model.DecoderOnly {
		pipeline = "text-generation"
	}

	if file.LoRA != nil {
		tag = "lora"
		title = "LoRA"
	} else if file.Prefix != nil {
		tag = "prefix-tuning"
		title = "Per-layer prompts"
	} else if file.Length == 0 {
		tag = "linear-probe"
		title = "Linear probe"
	}

	library := "peft"
	if !file.LoadsInPEFT() {
		library = "transformers"
	}
	fmt.Fprintf(&b, "---\nlibrary_name: %s\npipeline_tag: %s\n", library, pipeline)

	if baseModel != "" {
		name, _ := json.Marshal(baseModel) // a JSON string is a YAML string
		fmt.Fprintf(&b, "base_model: %s\n", name)
	}

	fmt.Fprintf(&b, "tags:\n- %s\n- %s\n---\n\n", tag, model.ModelType)
	if task := file.Metadata["task"]; task != "" && task != "custom" {
		title += " for " + cell(task)
	}
	fmt.Fprintf(&b, "# %s\n\nThis adapter adds %s to a frozen model.\n\n", title, file.describe())

	if file.Prefix != nil && !file.LoadsInPEFT() {
		b.WriteString("PEFT cannot load it, because its prefix tuning reaches only decoder self-attention and gives " +
			"the prefix positions.\n\n")
	}

	b.WriteString("| | |\n|---|---|\n")
	for _, f := range metadataFacts {
		if v := file.Metadata[f.Name]; v != "" {
			about = append(about, Fact{f.Value, v})
		}
	}

	for _, f := range about {
		fmt.Fprintf(&b, "| %s | %s |\n", cell(f.Name), cell(f.Value))
	}

	var tasks bytes.Buffer
	if err := json.Indent(&tasks, []byte(file.Metadata["tasks"]), "", "  "); err == nil {
		fmt.Fprintf(&b, "\n## Template and labels\n\nFormat inputs with `source`, or with the entry of `templates` "+
			"named above.\n\n```json\n%s\n```\n", &tasks)
	}

	base := strconv.Quote(cmp.Or(baseModel, "MODEL"))
	if revision != nil {
		base += ", revision=" + strconv.Quote(*revision)
	}

	b.WriteString("\n## How to use it\n\nReplace ADAPTER with this directory. Run `dpt predict ADAPTER`.\n")
	if file.Head != nil && file.Mergeable() {
		b.WriteString("`dpt export ADAPTER --out DIR` writes a classifier for sentence-transformers.\n")
	} else if file.Head != nil {
		b.WriteString("No standard loader can run a prompt together with a linear head.\n")
	}

	if file.Head != nil && model.EncoderClass == "" {
		return []byte(b.String())
	}

	b.WriteString("\nIn Python, call `predict` with the template's fields:\n\n```python\n")
	data := map[string]any{"Base": base, "Model": model, "LoRA": file.LoRA, "Head": file.Head, "Length": file.Length}
	if file.Prefix != nil {
		unused := func(a Attention) bool { return file.Layer(a.Name).Length == 0 }
		data["Prefix"] = file.Prefix
		data["Limit"] = PrefixRMSLimit
		data["Attention"] = slices.DeleteFunc(slices.Clone(model.Attention), unused)
	}

	code := snippet
	if model.DecoderOnly {
		code = decoderSnippet
	}
	if err := template.Must(template.New("").Parse(code)).Execute(&b, data); err != nil {
		panic(err) // The template is embedded, and writing to b cannot fail.
	}

	b.WriteString("```\n")
	return []byte(b.String())
}

// cell escapes text for a Markdown table.
func cell(text string) string {
	return strings.NewReplacer("|", `\|`, "\n", " ", "\r", " ").Replace(text)
}

// describe lists the parts of the adapter for its model card.
func (file File) describe() string {
	var parts []string
	if file.Length > 0 {
		parts = append(parts, fmt.Sprintf("%d virtual tokens of dimension %d", file.Length, file.Dim))
	}
	if x := file.Prefix; x != nil && x.Layers == nil {
		parts = append(parts, fmt.Sprintf("the keys and values of %d virtual tokens", x.Length))
	} else if x != nil {
		parts = append(parts, fmt.Sprintf("prompts of %d vectors at %d attention sublayers", x.Length, len(x.Layers)))
	}
	if l := file.LoRA; l != nil {
		parts = append(parts, fmt.Sprintf("LoRA of rank %d on %d modules", l.Rank, len(l.Modules)))
	}
	if file.Head != nil {
		parts = append(parts, fmt.Sprintf("a linear head with %d classes", len(file.Head.Bias)))
	}

	return strings.Join(parts, " and ")
}

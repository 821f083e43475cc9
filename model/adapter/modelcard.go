package adapter

import (
	"bytes"
	"embed"
	"encoding/json"
	"fmt"
	"strings"
	"text/template"

	"github.com/dptune/dpt/dataset"
)

// adapterCard is the file name of the model card.
const adapterCard = "README.md"

// snippets holds the templates of the cards' Python code, which "make python-test" runs.
//
//go:embed *.py.tmpl
var snippets embed.FS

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
	{keyTruncationSide, "truncated side"},
	{"decoding", "decoding"},
	{"seed", "seed"},
	{"model_digest", "SHA-256 of the model's weights"},
}

// card renders a model card that describes the adapter and how to load it.
func card(file File, model Base, baseModel string, hasTokenizer bool, about []Fact) []byte {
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

	if baseModel != "" && !IsLocalModel(baseModel) { // The hub rejects a card with a path.
		name, _ := json.Marshal(baseModel) // a JSON string is a YAML string
		fmt.Fprintf(&b, "base_model: %s\n", name)
	}

	fmt.Fprintf(&b, "tags:\n- %s\n- %s\n---\n\n", tag, model.ModelType)
	if task := file.Metadata["task"]; task != "" && task != "custom" {
		title += " for " + cell(task)
	}
	fmt.Fprintf(&b, "# %s\n\nThis adapter adds %s to a frozen model.\n\n", title, file.describe())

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
		fmt.Fprintf(&b, "\n## Template and labels\n\nThe template is `source`, or the entry of `templates` "+
			"named above.\n\n```json\n%s\n```\n", &tasks)
	}

	b.WriteString("\n## How to use it\n\nReplace ADAPTER with this directory or its name on the hub. " +
		"Run `dpt predict ADAPTER`, or in Python:\n\n")
	writeUsage(&b, file, model, hasTokenizer)
	if baseModel == "" {
		b.WriteString("\nFirst name the base model with `dpt export ADAPTER --model MODEL`. " +
			"`dpt model export` writes the embedded one, which is a toy whose scores mean nothing.\n")
	}
	return []byte(b.String())
}

// writeUsage writes the Python code that loads an adapter, and how to call it.
func writeUsage(b *strings.Builder, file File, model Base, hasTokenizer bool) {
	snippet := "modelcard_seq2seq.py.tmpl"
	usage := "Call `predict` with the template's fields as keyword arguments.\n"
	switch {
	case !file.LoadsInPEFT():
		snippet = "modelcard_module.py.tmpl"
		usage = "`model.predict(rows)` returns what `dpt predict` does. A row is a text, or a dict of the " +
			"template's\nfields. The tokenizer applies the template, so pass it the same rows. Loading fails " +
			"unless the\nmodel reproduces a recorded probe.\n"
	case model.DecoderOnly:
		snippet = "modelcard_decoder.py.tmpl"
		if file.LoRA == nil {
			usage += "Do not pad batches on the left: PEFT puts the padding between the prompt and the text.\n"
		}
	}

	preprocessed := file.preprocessesRows()
	if preprocessed {
		usage += "This task preprocesses its rows, so pass the text that `dpt data preview` shows"
		if file.LoadsInPEFT() {
			usage += " as `source`"
		}
		usage += ".\n"
	}

	class := "AutoModelForSeq2SeqLM"
	if file.Head != nil {
		class = "AutoModelForSequenceClassification"
	}

	b.WriteString("```python\n")
	code := template.Must(template.ParseFS(snippets, snippet))
	values := map[string]any{
		"Class": class, "HasTokenizer": hasTokenizer, "Preprocessed": preprocessed,
		"HasTask": file.Metadata[dataset.TasksKey] != "",
	}
	if err := code.Execute(b, values); err != nil {
		panic(err) // The template is embedded, and writing to b cannot fail.
	}
	b.WriteString("```\n\n" + usage)
}

// preprocessesRows reports whether the template of the adapter's first task cannot format a row by
// itself, as in WSC, which marks two spans. The card's code formats conversations.
func (file File) preprocessesRows() bool {
	tasks, _, _ := dataset.DescribedTasks(file.Metadata) // Inference reports an invalid task.
	return len(tasks) > 0 && tasks[0].Preprocesses() && !tasks[0].Conversational()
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

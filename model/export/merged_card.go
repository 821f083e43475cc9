package export

import (
	"bytes"
	_ "embed" // The model card is embedded.
	"fmt"
	"strconv"
	"strings"
	"text/template"

	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/adapter"
)

const cardFile = "README.md"

//go:embed merged_card.md.tmpl
var mergedCardTemplate string

// python returns an expression that formats the dict "row". Its fields are positional, because str.format
// gives a meaning to the dots, colons and digits in a name.
func (w wording) python() string {
	pairs := []string{"{{", "{{", "}}", "}}"}
	var values []string
	for i, field := range w.fields {
		pairs = append(pairs, "{"+field+"}", fmt.Sprintf("{%d}", i))
		values = append(values, fmt.Sprintf("row[%q]", field))
	}
	positional := strings.NewReplacer(pairs...).Replace(w.template)
	return fmt.Sprintf("%s.format(%s)", strconv.Quote(positional), strings.Join(values, ", "))
}

// mergedCard returns a model card whose code applies the wordings, for which a Transformers model has no place.
func mergedCard(saved adapter.File, wordings []wording, decoderOnly bool) ([]byte, error) {
	var tasks []map[string]any
	for _, w := range wordings {
		tasks = append(tasks, map[string]any{
			"Name": format.Markdown(w.task.Name()), "Source": w.python(),
			"HasRules": w.task.Config().Rules != "", "HasLabels": w.task.LabelNames() != nil,
		})
	}
	data := map[string]any{
		"Tasks": tasks, "Class": "AutoModelForSeq2SeqLM", "DecoderOnly": decoderOnly,
		"MaxTarget": length(saved, "max_target_length", adapter.DefaultMaxTargetLength),
	}
	if decoderOnly {
		data["Class"] = "AutoModelForCausalLM"
	}

	var b bytes.Buffer
	err := template.Must(template.New("").Parse(mergedCardTemplate)).Execute(&b, data)
	return b.Bytes(), err
}

package export

import (
	"bytes"
	_ "embed" // The model card is embedded.
	"strconv"
	"text/template"

	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/adapter"
)

const cardFile = "README.md"

//go:embed merged_card.md.tmpl
var mergedCardTemplate string

// mergedCard returns a model card whose code applies the wordings, for which a Transformers model has no place.
func mergedCard(saved adapter.File, wordings []wording, decoderOnly bool) ([]byte, error) {
	var tasks []map[string]any
	for _, w := range wordings {
		tasks = append(tasks, map[string]any{
			"Name": format.Markdown(w.task.Name()), "Source": strconv.Quote(w.template),
			"Separator": strconv.Quote(w.task.ListSeparator()),
			"HasRules":  w.task.Config().Rules != "", "HasLabels": w.task.LabelNames() != nil,
		})
	}
	data := map[string]any{
		"Tasks": tasks, "Class": "AutoModelForSeq2SeqLM", "DecoderOnly": decoderOnly, "RowCode": rowCode(),
		"MaxTarget": length(saved, "max_target_length", adapter.DefaultMaxTargetLength),
	}
	if decoderOnly {
		data["Class"] = "AutoModelForCausalLM"
	}

	var b bytes.Buffer
	err := template.Must(template.New("").Parse(mergedCardTemplate)).Execute(&b, data)
	return b.Bytes(), err
}

package job

import (
	"io/fs"
	"slices"
	"strings"

	"github.com/dptune/dpt/model/adapter"
)

// OutputNames are the files and directories that a job writes to its output directory.
var OutputNames = []string{
	"job.json", "metrics.jsonl", "eval.jsonl", "events.jsonl", "tensorboard", "trainer_state.json",
	adapter.FileName, "final.safetensors", "adapter", "model", "final",
}

// IsOutput reports whether a slash-separated relative path can name one of a job's outputs.
func IsOutput(name string) bool {
	first, _, _ := strings.Cut(name, "/")
	return fs.ValidPath(name) && slices.Contains(OutputNames, first) &&
		!strings.Contains(name, "/.") && !strings.Contains(name, `\`)
}

// IsBestWeights reports whether an output holds the weights of the best adapter or fine-tuned model.
func IsBestWeights(name string) bool {
	return name == adapter.FileName || name == bestModelDir+"/model.safetensors"
}

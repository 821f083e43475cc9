package objective

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/dataset"
)

// ranker implements [Rank]. It trains like a generator.
type ranker struct {
	generator
	names, targets []string
	choices        [][]int32 // choices holds the tokenized targets, which are never truncated.
}

func newRanker(enc Encoder, task dataset.Task, template dataset.Template) ranker {
	r := ranker{generator: generator{enc}, names: task.LabelNames(), targets: task.Labels(template)}
	for _, target := range r.targets {
		r.choices = append(r.choices, enc.Output(target, 0).IDs)
	}
	return r
}

func (r ranker) CheckLabels() error {
	seen := map[string]bool{}
	for _, label := range r.targets {
		target := r.Output(label, r.MaxTarget)
		if target.Err != nil {
			return fmt.Errorf("label %q: %w", label, target.Err)
		}

		ids := target.IDs
		key := fmt.Sprint(ids)
		if seen[key] || slices.Contains(ids, r.Tokenizer.UnkID()) {
			return fmt.Errorf("label %q has unknown tokens or, within the maximum target length, the same tokens "+
				"as another label; give it another target or use a linear head", label)
		}
		seen[key] = true
	}
	return nil
}

func (r ranker) Request() ([][]int32, int) { return r.choices, 0 }

func (r ranker) Predict(_ []int32, losses []float64) Prediction { return mostProbable(r.names, losses) }

func (r ranker) Limits() Limits { return Limits{MaxTokens: r.MaxTarget, Choices: r.choices} }

func (r ranker) Decode(output []int32) string {
	if class := choiceOf(r.choices, output); class >= 0 {
		return r.targets[class] // Decoding the tokens would normalize the label.
	}
	return r.generator.Decode(output)
}

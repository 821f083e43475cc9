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
		ids := r.Output(label, r.MaxTarget).IDs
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

func (r ranker) CheckOutput(output []int32, vocabulary int) error {
	if r.class(output) >= 0 {
		return nil
	}
	return r.generator.CheckOutput(output, vocabulary)
}

func (r ranker) Decode(output []int32) string {
	if class := r.class(output); class >= 0 {
		return r.targets[class] // Decoding the tokens would normalize the label.
	}
	return r.generator.Decode(output)
}

// class returns the index of the choice that is output plus an end-of-sequence token, or -1.
func (r ranker) class(output []int32) int {
	return slices.IndexFunc(r.choices, func(c []int32) bool { return slices.Equal(c[:len(c)-1], output) })
}

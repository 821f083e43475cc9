package objective

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

// classifier implements [Classify].
type classifier struct {
	Encoder
	task     dataset.Task
	template dataset.Template
}

func (c classifier) Target(e dataset.Example) Tokens {
	e.Label = max(e.Label, 0) // The loss of an example without a class is not used.
	return Tokens{IDs: c.task.Classes(c.template, e)}
}

func (c classifier) Training(e dataset.Example) (source, target []int32) {
	return c.Source(e).IDs, c.Target(e).IDs
}

func (c classifier) ParseTarget(text string) (Tokens, error) {
	labels := c.task.Labels(c.template)
	target := c.Target(dataset.Example{Target: text, Label: slices.Index(labels, text)})
	if c.Decode(target.IDs) != text {
		return Tokens{}, fmt.Errorf("target %q, want one of the labels %q", text, labels)
	}
	return target, nil
}

func (classifier) CheckLabels() error { return nil }

func (classifier) Request() ([][]int32, int) { return nil, 0 }

// Predict returns the most probable label or, for a multi-label task, the classes that the head
// output.
func (c classifier) Predict(classes []int32, losses []float64) Prediction {
	names := c.task.LabelNames()
	if !c.task.MultiLabel() {
		return mostProbable(names, losses)
	}

	pred := Prediction{Labels: []string{}}
	for i, loss := range losses {
		pred.Probabilities = append(pred.Probabilities, Probability{names[i], math.Exp(-loss)})
	}

	for _, class := range classes {
		pred.Labels = append(pred.Labels, names[class])
	}
	pred.Label = strings.Join(pred.Labels, ", ")
	return pred
}

func (c classifier) Limits() Limits {
	return Limits{Classes: len(c.task.Config().Labels), MultiLabel: c.task.MultiLabel()}
}

func (c classifier) Decode(output []int32) string { return c.task.ClassText(c.template, output) }

// ForAdapter returns the kind of objective with which an adapter predicts a task. head is the
// adapter's head, or nil, and trained is the task that it was trained on. It returns an error if
// the adapter cannot predict the task's labels.
func ForAdapter(head *adapter.Head, trained, task dataset.Task) (Kind, error) {
	switch labels := trained.LabelNames(); {
	case head == nil && task.MultiLabel():
		return "", fmt.Errorf("multi-label task %s needs an adapter with a linear head", task)
	case head == nil:
	case len(head.Bias) != len(labels):
		return "", fmt.Errorf("head has %d classes, want its task's %d", len(head.Bias), len(labels))
	case head.MultiLabel != task.MultiLabel() || !slices.Equal(task.LabelNames(), labels):
		return "", fmt.Errorf("the adapter's head does not predict the labels of task %s; use its own task, %s",
			task, trained)
	}
	return Select(task, head != nil), nil
}

// Text returns the kind of objective for raw text, which bypasses the task's template and labels.
// Only Classify remains, because a head has no text output.
func (k Kind) Text() Kind {
	if k == Classify {
		return Classify
	}
	return Generate
}

// CheckText returns an error if the model has no text output to generate or score.
func (k Kind) CheckText() error {
	if k == Classify {
		return errors.New("the adapter has a linear head and no text output")
	}
	return nil
}

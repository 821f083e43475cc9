package objective

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
)

// Prediction is either generated text or a label with class probabilities.
type Prediction struct {
	Text          string        // empty for classification
	Label         string        // comma-separated for a multi-label task
	Labels        []string      // non-nil only for a multi-label task
	Probabilities []Probability // in class order; nil for generation
}

// Probability is the predicted probability of a label.
type Probability struct {
	Label string
	Value float64 // normalized over all labels, unless the task is multi-label
}

// mostProbable predicts the label with the lowest loss.
func mostProbable(labels []string, losses []float64) Prediction {
	// Compute softmax(-loss), subtracting the smallest loss for numerical stability.
	best := 0
	for i, loss := range losses {
		if loss < losses[best] {
			best = i
		}
	}

	pred := Prediction{Label: labels[best], Probabilities: make([]Probability, len(labels))}
	var sum float64
	for i, loss := range losses {
		p := math.Exp(losses[best] - loss)
		pred.Probabilities[i] = Probability{labels[i], p}
		sum += p
	}

	for i := range pred.Probabilities {
		pred.Probabilities[i].Value /= sum
	}
	return pred
}

// Probability returns the probability of the predicted label. For a set of labels, it is the
// probability that exactly those apply, if the labels are independent.
func (pred Prediction) Probability() float64 {
	if pred.Labels != nil {
		joint := 1.0
		for _, p := range pred.Probabilities {
			if slices.Contains(pred.Labels, p.Label) {
				joint *= p.Value
			} else {
				joint *= 1 - p.Value
			}
		}
		return joint
	}

	for _, p := range pred.Probabilities {
		if p.Label == pred.Label {
			return p.Value
		}
	}
	return 0
}

// Top returns the k most probable labels in descending order, or all labels if k is 0.
func (pred Prediction) Top(k int) []Probability {
	top := slices.Clone(pred.Probabilities)
	slices.SortStableFunc(top, func(a, b Probability) int { return cmp.Compare(b.Value, a.Value) })
	return top[:min(cmp.Or(k, len(top)), len(top))]
}

// String returns the generated text, or the label followed by the five highest probabilities.
func (pred Prediction) String() string {
	if pred.Probabilities == nil {
		return pred.Text
	}
	var top []string
	for _, p := range pred.Top(5) {
		top = append(top, fmt.Sprintf("%s %.1f%%", p.Label, 100*p.Value))
	}
	return fmt.Sprintf("%s  (%s)", pred.Label, strings.Join(top, ", "))
}

// MarshalJSON encodes generated text as a string, and a classification as an object with the label
// and the probabilities in class order.
func (pred Prediction) MarshalJSON() ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)

	put := func(v any) error {
		err := enc.Encode(v)
		b.Truncate(b.Len() - 1) // Drop the trailing newline.
		return err
	}

	if pred.Probabilities == nil {
		err := put(pred.Text)
		return b.Bytes(), err
	}

	b.WriteString(`{"label":`)
	errs := []error{put(pred.Label)}
	if pred.Labels != nil {
		b.WriteString(`,"labels":`)
		errs = append(errs, put(pred.Labels))
	}

	b.WriteString(`,"probabilities":{`)
	for i, p := range pred.Probabilities {
		if i > 0 {
			b.WriteByte(',')
		}
		errs = append(errs, put(p.Label))
		b.WriteByte(':')
		errs = append(errs, put(p.Value))
	}

	b.WriteString("}}")
	return b.Bytes(), errors.Join(errs...)
}

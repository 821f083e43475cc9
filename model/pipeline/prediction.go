package pipeline

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"

	"github.com/dptune/dpt/model"
)

// Prediction is what a model says to a question.
type Prediction struct {
	Text          string // the model's output, where there are no labels
	Label         string
	Probabilities []Probability // of all labels, in the order of the classes
}

// Probability is that of a label.
type Probability struct {
	Label string
	Value float64 // of all labels together 1
}

// Prediction turns the reply to the question's query into texts.
func (in *Input) Prediction(r model.Reply) Prediction {
	if in.Labels == nil {
		return Prediction{Text: in.pre.Tokenizer.Decode(r.Output)}
	}
	// exp(-loss) is the probability of a text. The smallest loss is subtracted from all, so that
	// one of the exponentials is 1.
	best := 0
	for i, loss := range r.Losses {
		if loss < r.Losses[best] {
			best = i
		}
	}
	pred := Prediction{Label: in.Labels[best], Probabilities: make([]Probability, len(in.Labels))}
	var sum float64
	for i, loss := range r.Losses {
		p := math.Exp(r.Losses[best] - loss)
		pred.Probabilities[i] = Probability{in.Labels[i], p}
		sum += p
	}
	for i := range pred.Probabilities {
		pred.Probabilities[i].Value /= sum
	}
	return pred
}

// Probability is that of the answer's label.
func (pred Prediction) Probability() float64 {
	for _, p := range pred.Probabilities {
		if p.Label == pred.Label {
			return p.Value
		}
	}
	return 0
}

// MarshalJSON gives the text as a string, or an object with the label and the probabilities by
// label, in the order of the classes.
func (pred Prediction) MarshalJSON() ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	put := func(v any) error {
		err := enc.Encode(v)
		b.Truncate(b.Len() - 1) // the line's end
		return err
	}
	if pred.Probabilities == nil {
		err := put(pred.Text)
		return b.Bytes(), err
	}
	b.WriteString(`{"label":`)
	errs := []error{put(pred.Label)}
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

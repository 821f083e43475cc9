// Package objective converts examples to token IDs and model outputs to predictions. Training,
// validation and inference share it, so they treat a row identically.
//
// An [Objective] generates text, ranks the texts of a task's labels, or classifies with a linear
// head. It is independent of the backbone, whose tokenizer adds the special tokens.
package objective

import (
	"slices"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
)

// Kind selects an [Objective]. Its value is recorded as "decoding" in an adapter's metadata.
type Kind string

// These are the kinds of objectives.
const (
	Generate Kind = "greedy"              // Generate text with the language modeling head.
	Rank     Kind = "most probable label" // Choose the label whose text has the lowest loss.
	Classify Kind = "linear head"         // Classify the pooled hidden states.
)

// Select returns the kind of objective for a task and an adapter with or without a linear head.
func Select(task dataset.Task, head bool) Kind {
	switch {
	case head:
		return Classify
	case task.LabelNames() != nil:
		return Rank
	}
	return Generate
}

// Objective encodes the examples of one task and template, and decodes the model's outputs. It is
// safe for concurrent use.
type Objective interface {
	// Source returns the model's input.
	Source(e dataset.Example) Tokens
	// Target returns the expected output: token IDs, or class indices in ascending order.
	Target(e dataset.Example) Tokens
	// Training returns the source and the target of a training example, which must pass
	// [Encoder.Check]. For a conversation, the target starts at the first token that has a loss,
	// and holds ^id for the tokens without one.
	Training(e dataset.Example) (source, target []int32)
	// ParseTarget is like Target for a text that Decode could have returned.
	ParseTarget(text string) (Tokens, error)
	// CheckLabels reports labels that the model could not predict or distinguish.
	CheckLabels() error

	// Request returns the work that a prediction needs besides reading the source: the sequences to
	// score, and the maximum number of tokens to generate. The caller must not modify choices.
	Request() (choices [][]int32, maxNew int)
	// Predict converts the generated tokens, or the loss of each choice or class, to a prediction.
	Predict(output []int32, losses []float64) Prediction

	// Limits describes the valid outputs of evaluation.
	Limits() Limits
	// Decode converts a valid output of evaluation to a prediction for Tally.
	Decode(output []int32) string
	// Tally counts the metrics of one prediction per example of split.Eval.
	Tally(split *dataset.Split, predictions []string) (dataset.Tally, error)
}

// New returns an objective. The task may be zero if kind is Generate.
func New(kind Kind, enc Encoder, task dataset.Task, template dataset.Template) Objective {
	switch kind {
	case Classify:
		return classifier{enc, task, template}
	case Rank:
		return newRanker(enc, task, template)
	}
	return generator{enc}
}

// Encoder tokenizes texts. Its limits count special tokens, and 0 disables truncation.
type Encoder struct {
	Tokenizer tokenizer.Tokenizer
	MaxSource int
	MaxTarget int // MaxTarget also limits generation.
	// Window, if positive, is the length above which a source is split into windows, which only a
	// head accepts. MaxSource then limits their total; see [tokenizer.EncodeWindows].
	Window int
}

// Tokens is an encoded source or target.
type Tokens struct {
	IDs     []int32
	Removed []int32 // Removed holds the tokens that truncation removed.
	Text    string  // Text is the tokenized text. It is empty if IDs holds class indices.
	Unknown bool    // Unknown reports whether the tokenizer lacks a token for part of Text.
	Err     error   // Err is set instead of IDs if the chat template rejects the text.
}

// Truncated reports whether the text exceeds its limit.
func (t Tokens) Truncated() bool { return len(t.Removed) > 0 }

// Check returns an error if the tokenizer cannot encode an example. Only a decoder-only model
// accepts more of a conversation than one message and its reply.
func (c Encoder) Check(e dataset.Example) (tokenizer.Findings, error) {
	if !c.usesChat(e) {
		return tokenizer.Findings{}, nil
	}
	conversation, reply := e.Exchange()
	return tokenizer.CheckConversation(c.Tokenizer, conversation, reply)
}

// usesChat reports whether an example needs a chat template.
func (c Encoder) usesChat(e dataset.Example) bool {
	return tokenizer.DecoderOnly(c.Tokenizer) || len(e.Messages) > 1 || e.Tools != "" || e.Reply != nil
}

// Source returns the model's input for an example.
func (c Encoder) Source(e dataset.Example) Tokens {
	if c.usesChat(e) {
		conversation, _ := e.Exchange()
		ids, removed, err := tokenizer.EncodePrompt(c.Tokenizer, conversation, c.MaxSource)
		source := c.tokens(e.Source, ids, removed)
		source.Err = err
		return source
	}

	if e.Messages != nil {
		e.Source = e.Messages[0].Content
	}
	if c.Window > 0 {
		ids, removed := tokenizer.EncodeWindows(c.Tokenizer, e.Source, e.Fields, c.Window, c.MaxSource)
		return c.tokens(e.Source, ids, removed)
	}
	ids, removed := tokenizer.EncodeFields(c.Tokenizer, e.Source, e.Fields, c.MaxSource)
	return c.tokens(e.Source, ids, removed)
}

// Output returns the tokens with which the model would generate text, including the end-of-sequence
// token. If limit is positive, they are truncated to that length.
func (c Encoder) Output(text string, limit int) Tokens {
	ids, removed, err := tokenizer.EncodeTarget(c.Tokenizer, text, limit)
	output := c.tokens(text, ids, removed)
	output.Err = err
	return output
}

// Tally counts a split's metrics. It treats the special tokens of the references as Decode treats
// those of the predictions.
func (c Encoder) Tally(split *dataset.Split, predictions []string) (dataset.Tally, error) {
	asDecoded := func(reference string) string { return tokenizer.Reference(c.Tokenizer, reference) }
	return split.MapReferences(asDecoded).Tally(predictions)
}

func (c Encoder) tokens(text string, ids, removed []int32) Tokens {
	t := Tokens{IDs: ids, Removed: removed, Text: text}
	unknown := c.Tokenizer.UnkID()
	t.Unknown = slices.Contains(t.IDs, unknown) || slices.Contains(t.IDs, unknown|tokenizer.SecondType) ||
		slices.Contains(t.Removed, unknown) || tokenizer.Drops(c.Tokenizer, text)
	return t
}

package job

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"unicode"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/objective"
)

// This file refuses a new job that would train and report a score, but whose result would be of no use.
// Each rule needs most of the examples, because a job with a few such rows still works.

// checkLearnable applies the rules to an even sample of a task's training examples.
func (j *Job) checkLearnable(s Settings, train *dataset.Training, o objective.Objective) error {
	const sampled = 200
	examples := make([]dataset.Example, min(sampled, train.Len()))
	for i := range examples {
		examples[i] = train.At(i * train.Len() / len(examples))
	}

	return cmp.Or(
		train.CheckSpellings(),
		checkWritable(j.Tokenizer, examples),
		checkReadable(j.Tokenizer, examples),
		j.checkDefaultLengths(s, train.Task, o, examples),
	)
}

// holdsForMost counts the examples for which a condition holds, and reports whether they are over half.
func holdsForMost(examples []dataset.Example, condition func(dataset.Example) bool) (n int, most bool) {
	for _, e := range examples {
		if condition(e) {
			n++
		}
	}
	return n, 2*n > len(examples)
}

// checkWritable rejects targets with unknown tokens. The loss would still fall, because the model learns
// to write those tokens. A character that the tokenizer only normalizes, such as "…", is not lost.
func checkWritable(tok tokenizer.Tokenizer, examples []dataset.Example) error {
	lacked := map[rune]bool{}
	n, most := holdsForMost(examples, func(e dataset.Example) bool {
		isLabel := e.Answers == nil
		if isLabel || !lacks(tok, e.Target) {
			return false
		}
		addLacked(lacked, tok, e.Target)
		return true
	})
	if !most {
		return nil
	}
	return fmt.Errorf("the model's tokenizer lacks characters of %d of %d checked targets, such as %q, so no training "+
		"can make it write them; replace these characters, or use %s",
		n, len(examples), string(slices.Sorted(maps.Keys(lacked))), byteLevelModel(tok))
}

// checkReadable rejects inputs of which the tokenizer can read no field.
func checkReadable(tok tokenizer.Tokenizer, examples []dataset.Example) error {
	n, most := holdsForMost(examples, func(e dataset.Example) bool {
		fields := e.Fields
		if fields == nil {
			fields = []tokenizer.Span{{End: len(e.Source)}}
		}

		hasText := false
		for _, f := range fields {
			kept, all := readCharacters(tok, e.Source[f.Start:f.End])
			if all > 0 && float64(kept) >= minReadShare*float64(all) {
				return false
			}
			hasText = hasText || all > 0
		}
		return hasText
	})
	if !most {
		return nil
	}
	return fmt.Errorf("the model's tokenizer turns almost all of %d of %d checked inputs into unknown tokens, so the "+
		"model cannot tell them apart; use a multilingual model, or %s", n, len(examples), byteLevelModel(tok))
}

// minReadShare is the share of its characters below which a text is unreadable. It is low, because an
// English BERT knows only about a quarter of a Chinese text, and still learns to classify it.
const minReadShare = 0.125

// readCharacters counts the characters of a text that survive tokenization, and all of them. Counting
// tokens would not do, because T5 turns a whole Chinese sentence into one unknown token.
func readCharacters(tok tokenizer.Tokenizer, text string) (kept, all int) {
	count := func(text string) (n int) {
		for _, c := range text {
			if !unicode.IsSpace(c) && !unicode.IsPunct(c) {
				n++
			}
		}
		return n
	}

	const longest = 2000
	text = fmt.Sprintf("%.*s", longest, text)
	return count(tokenizer.Known(tok, text)), count(text)
}

// checkDefaultLengths rejects a fitted length that the model or the memory keeps too short for the
// targets, or for the questions of a chat.
func (j *Job) checkDefaultLengths(s Settings, task dataset.Task, o objective.Objective, all []dataset.Example) error {
	refuse := func(n int, parts string, length int, flag string) error {
		return fmt.Errorf("%d of %d checked %s exceed %d tokens, the longest default for this model, and would be "+
			"truncated; shorten them, or set --%s", n, len(all), parts, length, flag)
	}

	if s.FitTargetLength {
		n, most := holdsForMost(all, func(e dataset.Example) bool { return o.Target(e).Truncated() })
		if most {
			return refuse(n, "targets", s.MaxTargetLength, "max-target-length")
		}
	}
	if s.FitSourceLength && task.Conversational() {
		n, most := holdsForMost(all, func(e dataset.Example) bool {
			c, _ := e.Exchange()
			return c.CutsLastExchange(j.Tokenizer, s.MaxSourceLength)
		})
		if most {
			return refuse(n, "last messages", s.MaxSourceLength, "max-source-length")
		}
	}
	return nil
}

// checkValidation rejects a validation split whose score would be false. overlap is the result of
// [dataset.Split.Overlap].
func checkValidation(split *dataset.Split, train *dataset.Training, overlap int) error {
	total := len(split.Eval)
	if 2*overlap > total && !isSuperGLUE(split.Task) { // A user cannot change SuperGLUE's rows.
		if n := split.Copies(train); 2*n > total {
			return fmt.Errorf("%d of %d validation rows are copies of training rows, apart from case, spacing and "+
				"the encoding of accents, so their score would only show what the model has memorized; remove "+
				"them from the training data, or to score the training rows on purpose, pass --eval-split train "+
				"instead of --val-data", n, total)
		}
	}
	return split.CheckUnseenSpellings()
}

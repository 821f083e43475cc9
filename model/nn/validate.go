package nn

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/adapter"
)

// checkAdapter validates the shapes of the prompts and the head.
func (c *Info) checkAdapter(w adapter.Weights) error {
	return cmp.Or(
		c.CheckParts(w), c.checkPrompt(w.Prompt), c.CheckPrefix(w.Prefix, w.LoRA), w.Head.CheckDim(c.Features))
}

func (c *Info) checkPrompt(prompt []float32) error {
	if len(prompt)%c.Dim != 0 {
		return fmt.Errorf("prompt has %d elements, want a multiple of d_model %d", len(prompt), c.Dim)
	}
	return nil
}

// checkPairs rejects empty sequences and out-of-range IDs. If noTarget is set, a target may be
// empty, but not masked.
func (c *Info) checkPairs(head *adapter.Head, pairs []Pair, noTarget bool) error {
	for i, p := range pairs {
		err := c.checkSource(head, p.Source)
		for _, choice := range p.Choices {
			err = cmp.Or(err, c.checkIDs("choice", choice))
		}

		endsWithLabel := len(p.Target) > 0 && p.Target[len(p.Target)-1] >= 0
		if head != nil {
			err = cmp.Or(err, head.CheckClasses(p.Target))
		} else if c.DecoderOnly && !noTarget && endsWithLabel {
			err = cmp.Or(err, c.checkIDs("target", p.UnmaskedTarget()))
		} else if !noTarget || len(p.Target) > 0 {
			err = cmp.Or(err, c.checkIDs("target", p.Target))
		}

		if err != nil {
			return fmt.Errorf("pair %d: %w", i, err)
		}
	}
	return nil
}

func checkLosses(losses []float64, pairs []Pair) error {
	if len(losses) != len(pairs) {
		return fmt.Errorf("loss buffer has %d elements, want %d", len(losses), len(pairs))
	}
	return nil
}

// checkSource accepts several windows only for a head.
func (c *Info) checkSource(head *adapter.Head, ids []int32) error {
	if head == nil || !slices.Contains(ids, tokenizer.WindowBreak) {
		return c.checkWindow(ids)
	}

	for i, window := range tokenizer.Windows(ids) {
		if err := c.checkWindow(window); err != nil {
			return fmt.Errorf("window %d: %w", i, err)
		}
	}
	return nil
}

func (c *Info) checkWindow(ids []int32) error {
	if c.MaxLength > 0 && len(ids) > c.MaxLength {
		return fmt.Errorf("source has %d tokens, want at most the model's %d; truncate it", len(ids), c.MaxLength)
	}
	return c.checkIDs("source", ids)
}

func (c *Info) checkIDs(what string, ids []int32) error {
	if len(ids) == 0 {
		return fmt.Errorf("%s is empty, want at least one token", what)
	}

	for i, id := range ids {
		if c.TokenTypes > 1 {
			id &^= tokenizer.SecondType
		}
		if id < 0 || int(id) >= c.VocabSize {
			return fmt.Errorf("%s token %d is id %d, want one in [0, %d), the model's vocabulary",
				what, i, id, c.VocabSize)
		}
	}

	return nil
}

func (c *Info) checkQueries(queries []Query) error {
	for i, q := range queries {
		if err := c.checkQuery(q); err != nil {
			return fmt.Errorf("query %d: %w", i, err)
		}
	}

	return nil
}

func (c *Info) checkQuery(q Query) error {
	if q.MaxNew < 0 {
		return fmt.Errorf("%d new tokens, want 0 or more", q.MaxNew)
	}
	if err := cmp.Or(c.checkSource(q.Adapter.Head, q.Source), c.checkAdapter(q.Adapter)); err != nil {
		return err
	}

	for i, t := range q.Targets {
		if err := c.checkIDs("target", t); err != nil {
			return fmt.Errorf("target %d: %w", i, err)
		}
	}

	if q.Search != nil {
		return q.Search.Check()
	}
	return nil
}

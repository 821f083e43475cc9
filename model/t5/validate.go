package t5

import (
	"cmp"
	"fmt"
)

func (c Config) check(prompt []float32, pairs []Pair, noTarget bool) error {
	if err := c.checkPrompt(prompt); err != nil {
		return err
	}
	for i, p := range pairs {
		if err := c.checkIDs("source", p.Source); err != nil {
			return fmt.Errorf("pair %d: %w", i, err)
		}
		for _, choice := range p.Choices {
			if err := c.checkIDs("choice", choice); err != nil {
				return fmt.Errorf("pair %d: %w", i, err)
			}
		}
		if noTarget && len(p.Target) == 0 {
			continue
		}
		if err := c.checkIDs("target", p.Target); err != nil {
			return fmt.Errorf("pair %d: %w", i, err)
		}
	}
	return nil
}

// checkSources validates the arguments of Generate.
func (c Config) checkSources(prompt []float32, sources [][]int32) error {
	if err := c.checkPrompt(prompt); err != nil {
		return err
	}
	for i, s := range sources {
		if err := c.checkIDs("source", s); err != nil {
			return fmt.Errorf("source %d: %w", i, err)
		}
	}
	return nil
}

func (c Config) checkPrompt(prompt []float32) error {
	if len(prompt)%c.DModel != 0 {
		return fmt.Errorf("prompt has %d elements, want a multiple of d_model %d", len(prompt), c.DModel)
	}
	return nil
}

func (c Config) checkIDs(what string, ids []int32) error {
	if len(ids) == 0 {
		return fmt.Errorf("%s is empty, want at least one token", what)
	}
	for i, id := range ids {
		if id < 0 || int(id) >= c.VocabSize {
			return fmt.Errorf("%s token %d is id %d, want one in [0, %d), the model's vocabulary",
				what, i, id, c.VocabSize)
		}
	}
	return nil
}

// checkLoss validates the arguments of LossGrads and Score.
func (c Config) checkLoss(prompt []float32, pairs []Pair, losses []float64) error {
	if len(losses) != len(pairs) {
		return fmt.Errorf("loss buffer has %d elements, want %d", len(losses), len(pairs))
	}
	return c.check(prompt, pairs, false)
}

func (c Config) checkQueries(prompts [][]float32, queries []Query) error {
	for i, p := range prompts {
		if err := c.checkPrompt(p); err != nil {
			return fmt.Errorf("prompt %d: %w", i, err)
		}
	}
	for i, q := range queries {
		if q.Prompt < 0 || q.Prompt >= len(prompts) {
			return fmt.Errorf("query %d: prompt %d, want one of %d", i, q.Prompt, len(prompts))
		}
		if err := c.checkQuery(q); err != nil {
			return fmt.Errorf("query %d: %w", i, err)
		}
	}
	return nil
}

func (c Config) checkQuery(q Query) error {
	if q.MaxNew < 0 {
		return fmt.Errorf("%d new tokens, want 0 or more", q.MaxNew)
	}
	if err := cmp.Or(c.checkIDs("source", q.Source), q.Head.CheckDim(c.DModel)); err != nil {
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

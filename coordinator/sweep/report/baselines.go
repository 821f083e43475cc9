package report

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset"
)

// baseline holds the scores of a predictor that the runs have not trained.
type baseline struct {
	name   string
	scores map[column]baselineScore
}

type baselineScore struct {
	metrics  dataset.Metrics
	examples int
}

// score returns the score in a column, or NaN if no run has measured it.
func (b baseline) score(col column) float64 { return b.scoreIn(col.leading()) }

func (b baseline) scoreIn(m measure) float64 { return score(b.scores[m.col].metrics, m.name) }

// add records an evaluation, which may be nil, unless the column has a stronger one.
func (b baseline) add(col column, e *outputs.EvalLine) {
	if e == nil {
		return
	}
	found := scoreOf(e)
	if known, exists := b.scores[col]; !exists || found.compare(known) > 0 {
		b.scores[col] = found
	}
}

func scoreOf(e *outputs.EvalLine) baselineScore {
	return baselineScore{metrics: metricsOf(*e), examples: int(e.Examples)}
}

// compare prefers the score on more examples, and then the higher one.
func (s baselineScore) compare(other baselineScore) int {
	return cmp.Or(s.examples-other.examples, cmp.Compare(score(s.metrics, ""), score(other.metrics, "")))
}

func newBaseline(name string) baseline {
	return baseline{name: name, scores: map[column]baselineScore{}}
}

// baselines holds those of one model.
type baselines struct {
	trivial, untuned baseline
	trivialNames     []string            // trivialNames holds names such as "majority class".
	initial          map[string]baseline // initial holds the initial adapters by their digests.
}

func newBaselines() baselines {
	return baselines{
		trivial: newBaseline("Trivial baseline"), untuned: newBaseline("Untuned model"),
		initial: map[string]baseline{},
	}
}

// add records those that the runs of a cell have measured.
func (b *baselines) add(c *cell) {
	for _, r := range c.runs {
		var majority dataset.Baseline
		if json.Unmarshal(r.Majority, &majority) == nil { // It is absent otherwise.
			b.addTrivial(c.column, majority)
		}
		if r.trivial.Metrics != nil {
			b.addTrivial(c.column, r.trivial)
		}

		b.untuned.add(c.column, r.untuned)

		if first := &r.Evaluations[0]; r.Spec.ContinuesAdapter() && first.Step == 0 {
			digest := c.settings["init_digest"]
			if _, known := b.initial[digest]; !known {
				b.initial[digest] = newBaseline("Initial adapter " + c.settings["init"])
			}
			b.initial[digest].add(c.column, first)
		}
	}
}

func (b *baselines) addTrivial(col column, trivial dataset.Baseline) {
	if len(trivial.Metrics) >= len(b.trivial.scores[col].metrics) { // A run may have been given more metrics.
		b.trivial.scores[col] = baselineScore{metrics: trivial.Metrics, examples: col.examples}
	}
	if !slices.Contains(b.trivialNames, trivial.Name) {
		b.trivialNames = append(b.trivialNames, trivial.Name)
		b.trivial.name += ", " + trivial.Name
	}
}

// list returns the baselines in the order of a table.
func (b *baselines) list() []baseline {
	list := []baseline{b.trivial, b.untuned}
	for _, digest := range slices.Sorted(maps.Keys(b.initial)) {
		list = append(list, b.initial[digest])
	}
	return list
}

// afterFit lists settings that take effect only after the head is fitted.
var afterFit = []string{
	"optimizer", "lr", "max_grad_norm", "weight_decay", "warmup_steps", "batch_size", "steps", "epochs",
	"eval_every", "patience", "extended_from",
}

// addHead adds the baseline of a row whose runs fit a head first: their scores right after the fit.
// Methods do not share it, because the head is fitted behind each one's initial prompt.
func (b *backbone) addHead(r *row) {
	head := &row{cells: map[column]*cell{}}
	head.varied = slices.DeleteFunc(slices.Clone(r.varied), func(name string) bool {
		return slices.Contains(afterFit, name)
	})

	for col, c := range r.cells {
		if fitted := c.fitted(); fitted.runs != nil {
			head.cells[col] = fitted
		}
	}

	head.cell = head.cells[r.column]
	isSame := func(other *row) bool { return other.label() == head.label() }
	if head.cell == nil {
		return
	}
	i := slices.IndexFunc(b.heads, isSame)
	switch {
	case i < 0:
		b.heads = append(b.heads, head)
	case len(head.runs) > len(b.heads[i].runs):
		b.heads[i] = head
	}
}

// fitted returns the cell of the runs' scores right after the fit. It has no runs if they fit no head.
func (c *cell) fitted() *cell {
	fitted := &cell{column: c.column, settings: c.settings, missing: c.missing, headAlone: true}
	for _, run := range c.runs {
		for _, e := range run.Evaluations {
			if e.Step != 1 || !run.fitsHeadFirst() {
				continue
			}
			fitted.runs = append(fitted.runs, run.scoredBy(sweep.Scores{Metrics: metricsOf(e)}))
			if e.Sampled {
				fitted.sample = int(e.Examples)
			}
		}
	}
	return fitted
}

package sweep

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/dptune/dpt/coordinator/job"
)

// Halving configures successive halving (Jamieson and Talwalkar, AISTATS 2016). The candidates are
// the configurations of one method for one model, task and training set size. In each rung, the
// best 1/Eta by mean score advance with Eta times the budget, and the last rung has the full
// budget.
//
// Every rung trains from scratch, with a learning rate schedule that matches its budget.
type Halving struct {
	Eta   int `json:"eta"`   // Eta is the reduction factor.
	Rungs int `json:"rungs"` // Rungs includes the final rung.
}

// share returns the divisor of a rung's budget, capped at 2^31.
func (h *Halving) share(rung int) int64 {
	if h == nil || rung == 0 {
		return 1
	}
	n := int64(1)
	for r := rung; r < h.Rungs && n < 1<<24; r++ {
		n *= int64(h.Eta)
	}
	return n
}

// validateHalving checks that the halving, if any, has enough budget and candidates.
func (g Grid) validateHalving() error {
	h := g.Halving
	if h == nil {
		return nil
	}
	if h.Eta < 2 || h.Eta > 64 || h.Rungs < 2 || h.Rungs > 16 {
		return fmt.Errorf("halving by %d in %d rungs, want 2 to 64 and 2 to 16", h.Eta, h.Rungs)
	}
	budget, unit := g.budget()
	if n := h.share(1); budget < n {
		return fmt.Errorf("halving by %d in %d rungs: the first has 1/%d of %d %s, want at least one",
			h.Eta, h.Rungs, n, budget, unit)
	}
	most := 0
	for _, c := range g.Brackets() {
		most = max(most, len(c.prompts))
	}
	if most < 2 {
		return fmt.Errorf("halving: no method has more than one candidate, want several sizes or learning rates")
	}
	return nil
}

// budget returns the full budget in steps or epochs.
func (g Grid) budget() (n int64, unit string) {
	if g.Settings.Steps > 0 {
		return g.Settings.Steps, "steps"
	}
	return int64(g.Settings.Epochs), "epochs"
}

// Budget formats the budget of a rung.
func (g Grid) Budget(rung int) string {
	n, unit := g.budget()
	return fmt.Sprintf("%d %s", n/g.Halving.share(rung), unit)
}

// Bracket holds the candidates that compete in successive halving.
type Bracket struct {
	Model, Task, Method string
	Shots               int
	prompts             []Prompt
}

// Brackets returns the brackets in grid order.
func (g Grid) Brackets() (list []Bracket) {
	for _, m := range g.Models {
		for _, k := range g.Shots {
			for _, t := range g.Tasks {
				byMethod := map[string]int{} // The values index list.
				for _, p := range g.Prompts {
					i, ok := byMethod[p.Method]
					if !ok {
						i = len(list)
						byMethod[p.Method] = i
						list = append(list, Bracket{Model: m, Task: t, Method: p.Method, Shots: k})
					}
					list[i].prompts = append(list[i].prompts, p)
				}
			}
		}
	}
	return selectShard(g.Shard, list)
}

// candidateRuns returns a candidate's runs in a rung, one per seed.
func (g Grid) candidateRuns(c Bracket, candidate Prompt, rung int) (runs []Run) {
	for _, s := range g.Seeds {
		runs = append(runs, candidate.run(Run{Model: c.Model, Task: c.Task, Shots: c.Shots, Seed: s, Rung: rung}))
	}
	return runs
}

// Due returns the completed and the runnable runs, given the results by key.
func (g Grid) Due(results map[string]Result) (runs []Run) {
	if g.Halving == nil {
		return selectShard(g.Shard, g.Runs())
	}
	for _, c := range g.Brackets() {
		for _, r := range g.RungsOf(c, results) {
			for _, s := range r.Standings {
				runs = append(runs, s.Runs...)
			}
		}
	}
	return runs
}

// Rung is one round of a bracket.
type Rung struct {
	Number    int // Number counts from 1, except that the final rung is 0.
	Standings []Standing
}

// Standing is the result of a candidate in a rung.
type Standing struct {
	Prompt Prompt
	Runs   []Run
	Done   bool    // Score and Loss are valid only if Done is set.
	Score  float64 // Score is the mean best score over seeds.
	Loss   float64 // Loss is the mean loss of the best evaluations.
}

// RungsOf returns the rungs of a bracket that the results determine. The last may be in progress.
func (g Grid) RungsOf(c Bracket, results map[string]Result) (rungs []Rung) {
	candidates := c.prompts
	for number := 1; ; number++ {
		last := number >= g.Halving.Rungs || len(candidates) == 1
		if last {
			number = 0
		}
		r := Rung{Number: number}
		done := true
		for _, p := range candidates {
			s := standing(g.candidateRuns(c, p, number), results)
			s.Prompt = p
			done = done && s.Done
			r.Standings = append(r.Standings, s)
		}
		rungs = append(rungs, r)
		if last || !done {
			return rungs
		}
		candidates = r.best(max(1, len(candidates)/g.Halving.Eta))
	}
}

// standing aggregates the results of a candidate's runs.
func standing(runs []Run, results map[string]Result) Standing {
	s := Standing{Runs: runs, Done: true}
	for _, r := range runs {
		x, ok := results[r.Key()]
		if !ok {
			s.Done = false
			continue
		}
		s.Score += x.Score / float64(len(runs))
		s.Loss += x.bestLoss() / float64(len(runs))
	}
	return s
}

// bestLoss is the loss of the run's best evaluation; +Inf if the result does not list it.
func (r Result) bestLoss() float64 {
	for _, e := range r.Evaluations {
		if e.Step == r.BestStep {
			return e.Loss
		}
	}
	return math.Inf(1)
}

// best returns the top n candidates in grid order, ranked by score, then loss, then grid order.
func (r Rung) best(n int) []Prompt {
	order := make([]int, len(r.Standings))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int {
		x, y := r.Standings[a], r.Standings[b]
		return cmp.Or(cmp.Compare(y.Score, x.Score), cmp.Compare(x.Loss, y.Loss))
	})
	order = order[:n]
	slices.Sort(order)
	list := make([]Prompt, n)
	for i, k := range order {
		list[i] = r.Standings[k].Prompt
	}
	return list
}

// Total is the number of runs in the sweep or its shard, including all rungs.
func (g Grid) Total() (runs int) {
	if g.Halving == nil {
		return len(g.Due(nil))
	}
	for _, c := range g.Brackets() {
		n := len(c.prompts)
		for rung := 1; rung < g.Halving.Rungs && n > 1; rung++ {
			runs += n * len(g.Seeds)
			n = max(1, n/g.Halving.Eta)
		}
		runs += n * len(g.Seeds)
	}
	return runs
}

// settings returns the job settings for a run.
func (g Grid) settings(run Run) job.Settings {
	s := g.Settings
	s.Model, s.Task, s.Method, s.Shots, s.Seed = run.Model, run.Task, run.Method, run.Shots, run.Seed
	if run.PromptLength > 0 {
		s.PromptLength = run.PromptLength
	}
	s.Bottleneck = run.Bottleneck
	// The shared settings are already resolved, except for those that depend on the method. An
	// invalid task is reported when the job is submitted.
	customLR := s.LR != job.DefaultSettings().LR
	s.InitFrom = ""
	_ = s.ApplyRecipe(func(name string) bool { return name != "init-from" && (name != "lr" || customLR) })
	s.LR = cmp.Or(run.LR, s.LR)
	if n := g.Halving.share(run.Rung); s.Steps > 0 {
		s.Steps /= n
	} else {
		s.Epochs /= int(n)
	}
	return s
}

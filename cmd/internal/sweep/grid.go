// Package sweep defines experiments as grids of runs, submits them to a coordinator's queue and
// stores their results. Package report renders them.
//
// A sweep directory holds the [Grid] in sweep.json and one [Result] per line in results.jsonl. The
// pending runs are a pure function of those files, so an interrupted sweep can always be resumed.
package sweep

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/prompt"
	"github.com/dptune/dpt/model/tiny"
)

// Run holds the settings that distinguish one run of a grid. Zero fields select the grid's
// shared choices or the recipe's values.
type Run struct {
	Model        string  `json:"model"`
	Task         string  `json:"task"`
	Method       string  `json:"method"`
	PromptLength int     `json:"prompt_length,omitempty"`
	Bottleneck   int     `json:"bottleneck,omitempty"`
	Shots        int     `json:"shots,omitempty"`
	Seed         uint64  `json:"seed"`
	LR           float64 `json:"lr,omitempty"`
}

// Key returns a unique name for the run that is safe to use as a file name.
func (r Run) Key() string {
	parts := []string{ModelKey(r.Model), r.Task, r.Method}
	if r.PromptLength > 0 {
		parts = append(parts, fmt.Sprintf("c%d", r.PromptLength))
	}
	if r.Bottleneck > 0 {
		parts = append(parts, fmt.Sprintf("b%d", r.Bottleneck))
	}
	if r.Shots > 0 {
		parts = append(parts, fmt.Sprintf("k%d", r.Shots))
	}
	if r.LR > 0 {
		parts = append(parts, "lr"+strconv.FormatFloat(r.LR, 'f', -1, 64))
	}

	parts = append(parts, fmt.Sprintf("seed%d", r.Seed))
	return strings.Join(parts, "-")
}

// JobName is the parsed name of a run's job.
type JobName struct {
	Key    string // Key is the name without the attempt number.
	Table  string // Table is the sweep's prefix and the model.
	Task   string
	Method string // Method includes all hyperparameters except the seed.
	Seed   string
}

var jobName = regexp.MustCompile(`^((.*)-([^-]+)-((?:` + strings.Join(adapter.MethodNames(), "|") +
	`)(?:-[cbk][0-9]+)*(?:-lr[0-9.]+)?)-seed([0-9]+))(?:\.[0-9]+)?$`)

// ParseJobName parses the name of a job submitted by Runner and reports whether it is valid.
func ParseJobName(name string) (n JobName, ok bool) {
	m := jobName.FindStringSubmatch(name)
	if m == nil {
		return n, false
	}
	method := strings.ReplaceAll(m[4], "-", " ")
	return JobName{Key: m[1], Table: m[2], Task: m[3], Method: method, Seed: m[5]}, true
}

var pinnedCommit = regexp.MustCompile(`(@[0-9a-f]{7})[0-9a-f]{33}$`)

// ModelName returns a model's path, or its hub name with an abbreviated commit.
func ModelName(model string) string { return pinnedCommit.ReplaceAllString(model, "$1") }

// ModelKey returns the last element of [ModelName], sanitized for use in a file name.
func ModelKey(model string) string {
	name := strings.TrimRight(ModelName(model), "/")
	if i := strings.LastIndexByte(name, '/'); i >= 0 {
		name = name[i+1:]
	}
	if name == "" {
		return tiny.Name
	}

	return strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '.', r == '_':
			return r
		}
		return '_'
	}, name)
}

// Variant is a method with its hyperparameters. Zero fields select the defaults.
type Variant struct {
	Method     string  `json:"method"`
	Length     int     `json:"length,omitempty"`
	Bottleneck int     `json:"bottleneck,omitempty"`
	LR         float64 `json:"lr,omitempty"`
}

// Grid is the Cartesian product of its lists, with settings shared by all runs.
type Grid struct {
	Preset   string    `json:"preset"` // Preset is one of Presets.
	Models   []string  `json:"models"`
	Tasks    []string  `json:"tasks"`
	Variants []Variant `json:"prompts"` // The key dates from version 0.1.0.
	Shots    []int     `json:"shots"`   // Zero shots selects the full training set.
	Seeds    []uint64  `json:"seeds"`

	Shard Shard `json:"shard,omitzero"` // Shard restricts ShardRuns and Total.
	// Settings identifies the shared choices in the grid's file; see [Grid.Share]. No run uses it.
	Settings job.Settings `json:"settings"`

	// request holds the choices that all runs share. Each Run overrides its own fields.
	request    resolver.Request
	columnTask *resolver.ColumnTask  // columnTask is the task that request.Columns defines, or nil.
	families   map[string]job.Family // families holds the family of each model.
}

// Runs lists the runs of all shards. Seeds vary fastest, so table cells complete one at a time.
func (g Grid) Runs() []Run {
	var runs []Run
	for _, model := range g.Models {
		for _, shots := range g.Shots {
			for _, task := range g.Tasks {
				for _, variant := range g.Variants {
					for _, seed := range g.Seeds {
						runs = append(runs, variant.run(Run{Model: model, Task: task, Shots: shots, Seed: seed}))
					}
				}
			}
		}
	}

	return runs
}

// ShardRuns lists the runs of g.Shard, which are all runs if it is the zero value.
func (g Grid) ShardRuns() []Run { return selectShard(g.Shard, g.Runs()) }

// Total is the number of runs in the sweep or its shard.
func (g Grid) Total() int { return len(g.ShardRuns()) }

// Share sets the choices that all runs share, and the family of each of the grid's models. Each run
// takes its other settings from the recipe for its own model, task and method. columnTask is the
// result of [resolver.Loader.ColumnTask] if request.Columns is set, and nil otherwise.
func (g *Grid) Share(request resolver.Request, columnTask *resolver.ColumnTask, families map[string]job.Family) error {
	g.request = request
	g.families = families
	g.columnTask = nil
	if columnTask != nil {
		// A head alone would be cross-validated, but runs are comparable only on the same examples.
		g.columnTask = new(*columnTask)
		g.columnTask.NeedsHoldout = true
	}

	// Resolving the choices for one reference job, DPT on a T5, makes a resumed sweep notice a change
	// of either a choice or the recipe.
	reference := request
	reference.Task = cmp.Or(g.Tasks...)
	if cmp.Or(g.Models...) != "" && request.Data != "" {
		reference.Recipe = cmp.Or(request.Recipe, resolver.Paper)
	}
	resolved, err := resolver.Resolve(reference, resolver.Inputs{Family: job.EncoderDecoder, Task: g.columnTask})
	if err != nil {
		return err
	}

	g.Settings = resolved.Settings
	g.Settings.OptimizerConfig = resolved.Canonical()

	// These vary by run.
	g.Settings.Task = ""
	g.Settings.Method = ""
	g.Settings.Head = ""
	g.Settings.Seed = 0
	return g.Settings.MakeAbsolute()
}

// RunSettings returns the job settings for a run. Call [Grid.Share] first.
func (g Grid) RunSettings(run Run) (job.Settings, error) {
	request := g.request
	request.Model = run.Model
	request.Task = run.Task
	request.Method = run.Method
	request.PromptLength = run.PromptLength
	request.Bottleneck = run.Bottleneck
	request.Shots = run.Shots
	request.Seed = &run.Seed
	if run.LR != 0 {
		request.LR = &run.LR
	}

	inputs := resolver.Inputs{Family: g.families[run.Model], Task: g.columnTask}
	if model, err := job.Inspect(context.Background(), nil, job.Files{Model: run.Model}, slog.Default()); err == nil {
		inputs.Dim = model.Dim
		inputs.LoRATargets = model.LoRATargets
	}
	resolved, err := resolver.Resolve(request, inputs)
	if err != nil {
		return job.Settings{}, err
	}

	s := resolved.Settings
	s.EvalUntuned = false // The baseline would be the same in every run, and is not part of a Result.
	err = s.MakeAbsolute()
	return s, err
}

// Budget describes the recipes and the lengths of the shard's runs, as in "paper" and "100 epochs".
func (g Grid) Budget() (recipe, length string, err error) {
	recipes, lengths := map[string]bool{}, map[string]bool{}
	for _, run := range g.ShardRuns() {
		s, err := g.RunSettings(run)
		if err != nil {
			return "", "", fmt.Errorf("run %s: %w", run.Key(), err)
		}

		recipes[s.Recipe] = true
		switch {
		case s.Steps > 0:
			lengths[format.Count(s.Steps, "step")] = true
		case s.StepLimit > 0:
			lengths["up to "+format.Count(max(s.StepLimit, s.MinSteps), "step")+" (or one epoch, if longer)"] = true
		case s.Epochs > 0 && s.MinSteps == 0:
			lengths[fmt.Sprintf("%v epochs", s.Epochs)] = true
		default:
			lengths["as many steps as its data needs"] = true
		}
	}

	list := func(set map[string]bool) string { return strings.Join(slices.Sorted(maps.Keys(set)), " or ") }
	return list(recipes), list(lengths), nil
}

// run returns r with p's hyperparameters.
func (p Variant) run(r Run) Run {
	r.Method = p.Method
	r.PromptLength = p.Length
	r.Bottleneck = p.Bottleneck
	r.LR = p.LR
	return r
}

// Validate checks that the grid is not empty and that its keys are unique.
func (g Grid) Validate() error {
	runs := g.Runs()
	if len(runs) == 0 {
		return fmt.Errorf("preset %s: %d models, %d tasks, %d methods, %d sizes of the training set and %d seeds,"+
			" want at least one of each",
			g.Preset, len(g.Models), len(g.Tasks), len(g.Variants), len(g.Shots), len(g.Seeds))
	}

	seen := map[string]Run{}
	for _, r := range runs {
		if other, ok := seen[r.Key()]; ok {
			return fmt.Errorf("preset %s: %+v and %+v are both called %s, want every run once",
				g.Preset, other, r, r.Key())
		}
		seen[r.Key()] = r
	}

	if s := g.Shard; s != (Shard{}) && !s.valid() {
		return fmt.Errorf("got shard %d of %d, want an index from 0 to the count minus 1", s.Index, s.Count)
	}
	return nil
}

const (
	paperLength     = 100
	paperBottleneck = 10
)

// These are the paper's configurations. Residual prompt tuning uses its default bottleneck of 400.
var (
	ft         = Variant{Method: adapter.MethodFull}
	pt         = Variant{Method: prompt.PT, Length: paperLength}
	respt      = Variant{Method: prompt.ResPT, Length: paperLength}
	shortRespt = Variant{Method: prompt.ResPT, Length: 10} // See Table 4.
	dpt        = Variant{Method: prompt.DPT, Length: paperLength, Bottleneck: paperBottleneck}
	probe      = Variant{Method: prompt.SVD, Length: paperLength}
)

// variantsByName maps the names that RestrictMethods takes to variants: every method with the
// paper's sizes, and the short prompt of Table 4.
func variantsByName() map[string]Variant {
	named := map[string]Variant{"respt-10": shortRespt}
	for _, m := range adapter.Methods() {
		o := adapter.Options{Method: m.Name, PromptLength: paperLength}
		named[m.Name] = Variant{Method: m.Name, Length: o.PromptVectors()}
	}
	named[prompt.DPT] = dpt
	return named
}

// Presets lists the paper's experiments, followed by "custom" for a user-defined grid.
var Presets = []string{"table1", "fewshot", "bottleneck", "length", "short", "overparam", "rank", "custom"}

// Preset returns the grid of one of the paper's experiments for the given models, with three seeds.
func Preset(name string, models []string) (Grid, error) {
	g := Grid{
		Preset: name, Models: models, Tasks: dataset.PaperOrder(), Shots: []int{0}, Seeds: []uint64{1, 2, 3},
	}
	fourTasks := []string{"wic", "cb", "rte", "copa"}

	// everyMethod adds pt, respt and dpt with a prompt length and a bottleneck of dpt.
	everyMethod := func(length, bottleneck int) {
		g.Variants = append(g.Variants,
			Variant{Method: prompt.PT, Length: length},
			Variant{Method: prompt.ResPT, Length: length},
			Variant{Method: prompt.DPT, Length: length, Bottleneck: bottleneck})
	}
	switch name {
	case "table1": // See Tables 1, 3 and 4.
		g.Variants = []Variant{ft, pt, shortRespt, respt, dpt}
	case "fewshot": // See section 5.2 and Figure 4.
		g.Shots = []int{8, 16, 32}
		g.Variants = []Variant{pt, respt, dpt}
	case "bottleneck": // See section 6.1 and Figures 5 and 10.
		g.Tasks = fourTasks
		g.Variants = []Variant{pt, respt}
		for _, b := range []int{4, 6, 8, 10, 12, 14} {
			g.Variants = append(g.Variants, Variant{Method: prompt.DPT, Length: paperLength, Bottleneck: b})
		}
	case "length": // See section 6.2 and Figures 6 and 11.
		g.Tasks = fourTasks
		for _, c := range []int{20, 100, 200} {
			everyMethod(c, paperBottleneck)
		}
	case "short": // See section 6.3 and Figure 7.
		g.Tasks = []string{"cb", "wic"}
		for _, c := range []int{6, 10} {
			everyMethod(c, 2)
		}
	case "overparam": // See section 6.4 and Figure 8.
		g.Tasks = []string{"rte"}
		for _, b := range []int{10, 1000, 10000} {
			g.Variants = append(g.Variants, Variant{Method: prompt.DPT, Length: paperLength, Bottleneck: b})
		}
	case "rank": // See sections 2 and A.2 and Figures 3 and 9.
		g.Tasks = []string{"cb", "rte", "wic"}
		g.Variants = []Variant{probe}
		g.Seeds = []uint64{1}
	case "custom":
		g.Variants = []Variant{dpt}
	default:
		return Grid{}, fmt.Errorf("preset %q, want one of %s", name, strings.Join(Presets, ", "))
	}

	return g, nil
}

// ShortenPrompts divides prompt lengths of 20 or more by five, to suit the embedded model's short
// inputs.
func (g *Grid) ShortenPrompts() {
	for i := range g.Variants {
		if p := &g.Variants[i]; p.Length >= 20 {
			p.Length /= 5
		}
	}
}

// RestrictMethods keeps the variants of the named methods (respt-10 is residual prompt tuning with
// 10 tokens) and adds those of methods that the preset lacks, with the paper's sizes.
func (g *Grid) RestrictMethods(methods []string) error {
	var kept []Variant
	known := variantsByName()
	for _, name := range methods {
		want, ok := known[name]
		if !ok {
			return fmt.Errorf("method %q, want one of %s", name, strings.Join(Methods(), ", "))
		}

		keptBefore := len(kept)
		for _, p := range g.Variants {
			if p.Method == want.Method && (g.Preset != "table1" || p.Length == want.Length) {
				kept = append(kept, p)
			}
		}

		if len(kept) == keptBefore {
			kept = append(kept, want)
		}
	}

	g.Variants = kept
	return nil
}

// Methods are the names that RestrictMethods takes, sorted.
func Methods() []string { return slices.Sorted(maps.Keys(variantsByName())) }

// VaryLengths sweeps the prompt length of every prompt method except respt-10.
func (g *Grid) VaryLengths(lengths []int) {
	g.vary(lengths, func(p *Variant, c int) bool {
		if p.Length == 0 || g.Preset == "table1" && *p == shortRespt {
			return false
		}
		p.Length = c
		return true
	})
}

// UseRecipeSizes leaves the prompt length and the bottleneck to the recipe, except where lengths or
// bottlenecks are swept.
func (g *Grid) UseRecipeSizes(lengths, bottlenecks bool) {
	for i := range g.Variants {
		p := &g.Variants[i]
		if !lengths && *p != shortRespt {
			p.Length = 0
		}
		if !bottlenecks {
			p.Bottleneck = 0
		}
	}
}

// VaryBottlenecks sweeps the bottleneck of DPT.
func (g *Grid) VaryBottlenecks(bottlenecks []int) {
	g.vary(bottlenecks, func(p *Variant, b int) bool {
		p.Bottleneck = b
		return p.Method == prompt.DPT
	})
}

// Rate is a learning rate to sweep.
type Rate struct {
	Method string // An empty Method applies to all methods without their own rates.
	LR     float64
}

// VaryLearningRates sweeps the learning rate. A method without any rate uses the shared one.
func (g *Grid) VaryLearningRates(rates []Rate) {
	byMethod := map[string][]float64{}
	for _, r := range rates {
		byMethod[r.Method] = append(byMethod[r.Method], r.LR)
	}

	var all []Variant
	for _, p := range g.Variants {
		list, own := byMethod[p.Method]
		if !own {
			list = byMethod[""]
		}
		if len(list) == 0 {
			all = append(all, p)
		}
		for _, lr := range list {
			p.LR = lr
			all = append(all, p)
		}
	}

	g.Variants = all
}

// vary replaces each variant with one copy per value and removes duplicates. set applies a
// value and returns false if it does not apply to the variant.
func (g *Grid) vary(values []int, set func(*Variant, int) bool) {
	var all []Variant
	for _, original := range g.Variants {
		for _, v := range values {
			varied := original
			if !set(&varied, v) {
				varied = original
			}
			if !slices.Contains(all, varied) {
				all = append(all, varied)
			}
		}
	}

	g.Variants = all
}

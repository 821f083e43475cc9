package sweepcmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

// number requires an integer of at least low.
func number(low uint64) cli.Check[string] {
	return func(text string) error {
		if n, err := strconv.ParseUint(text, 10, 63); err != nil || n < low {
			return fmt.Errorf("want integers of at least %d", low)
		}
		return nil
	}
}

// checkRate validates X or METHOD=X.
func checkRate(text string) error {
	_, err := parseRate(text)
	return err
}

// parseRate reads X or METHOD=X.
func parseRate(text string) (r sweep.Rate, err error) {
	method, value, hasMethod := strings.Cut(text, "=")
	if !hasMethod {
		method = ""
		value = text
	}
	r.Method = method
	r.LR, err = strconv.ParseFloat(value, 64)
	if err != nil || !(r.LR > 0) || r.LR > 1e6 {
		return r, errors.New("want positive numbers up to 1e6, or METHOD=X")
	}
	if hasMethod && !slices.Contains(adapter.MethodNames(), method) {
		return r, fmt.Errorf("want METHOD one of %s", strings.Join(adapter.MethodNames(), ", "))
	}

	return r, nil
}

// parseNumbers converts values that were validated by number.
func parseNumbers(texts []string) []int {
	list := make([]int, len(texts))
	for i, t := range texts {
		list[i], _ = strconv.Atoi(t)
	}
	return list
}

// grid returns the preset's grid with the flags' overrides and the shared choices applied. See
// sweep.Grid.Share for columnTask and families.
func (f *sweepFlags) grid(
	cmd *cli.Command, shared resolver.Request, columnTask *resolver.ColumnTask, families map[string]job.Family,
) (sweep.Grid, error) {
	g, err := sweep.Preset(f.preset, f.backbones())
	if err != nil {
		return g, err
	}

	if columnTask != nil {
		g.Tasks = []string{columnTask.Config.Name}
	} else if f.tasks != nil {
		if err := f.applyTasks(&g, &shared); err != nil {
			return g, err
		}
	}

	if f.models == nil {
		shared = withEmbeddedBudget(shared)
	}
	if f.reproducesPaper(shared, families) {
		shared.Recipe = cmp.Or(shared.Recipe, resolver.Paper)
	}
	if err := g.Share(shared, columnTask, families); err != nil {
		return g, err
	}

	if f.methods != nil {
		if err := g.RestrictMethods(f.methods); err != nil {
			return g, err
		}
	}
	if f.models == nil {
		g.ShortenPrompts()
	}

	if f.seeds != nil {
		g.Seeds = nil
		for _, n := range parseNumbers(f.seeds) {
			g.Seeds = append(g.Seeds, uint64(n))
		}
	}

	if f.shots != nil {
		g.Shots = parseNumbers(f.shots)
	}
	if f.lengths != nil {
		g.VaryLengths(parseNumbers(f.lengths))
	}
	if f.bottlenecks != nil {
		g.VaryBottlenecks(parseNumbers(f.bottlenecks))
	}

	// The paper's sizes belong to its experiments. Other grids train what dpt train would.
	if f.preset == "custom" && f.models != nil && usesStandardRecipe(g) {
		g.UseRecipeSizes(f.lengths != nil, f.bottlenecks != nil)
	}

	var rates []sweep.Rate
	for _, text := range f.lrs {
		r, err := parseRate(text)
		if err != nil {
			return g, err
		}
		if n := len(rates); n > 0 && r.Method == "" && rates[n-1].Method != "" {
			return g, cmd.Usagef("--lrs: %s is ambiguous after a method's rate; write %s=%[1]s, or list the rates "+
				"for all methods first", text, rates[n-1].Method)
		}
		rates = append(rates, r)
	}

	coversFineTuning := func(r sweep.Rate) bool { return r.Method == "" || r.Method == adapter.MethodFull }
	if f.models == nil && !cmd.Changed("lr") && !slices.ContainsFunc(rates, coversFineTuning) {
		rates = append(rates, sweep.Rate{Method: adapter.MethodFull, LR: embeddedFineTuningLR})
	}
	g.VaryLearningRates(rates)

	if f.shard != "" {
		g.Shard, err = sweep.ParseShard(f.shard)
		if err != nil {
			return g, cmd.Usagef("--shard: %s", err)
		}
	}

	if err := g.Validate(); err != nil {
		return g, cmd.Usagef("%s", err)
	}

	return g, nil
}

// backbones returns the models of the sweep. The empty name is the embedded model.
func (f *sweepFlags) backbones() []string {
	if f.models == nil {
		return []string{""}
	}
	return f.models
}

// reproducesPaper reports whether the sweep is one of the paper's experiments, with T5 on
// SuperGLUE. Choosing such a preset selects the paper's recipe even for the large tasks.
func (f *sweepFlags) reproducesPaper(shared resolver.Request, families map[string]job.Family) bool {
	for _, family := range families {
		if family != job.EncoderDecoder {
			return false
		}
	}
	hasOwnTask := shared.Columns != nil || shared.TaskConfigs != nil
	usesSuperGLUE := shared.Data != "" && !hasOwnTask && !slices.Contains(f.tasks, dataset.Pairs)
	return f.preset != "custom" && f.models != nil && usesSuperGLUE
}

// usesStandardRecipe reports whether any run of g has the standard recipe. checkRuns reports
// invalid runs.
func usesStandardRecipe(g sweep.Grid) bool {
	return slices.ContainsFunc(g.Runs(), func(run sweep.Run) bool {
		s, err := g.RunSettings(run)
		return err == nil && s.Recipe == resolver.Standard
	})
}

// checkRuns verifies the settings of every run, so that a sweep fails early.
func checkRuns(g sweep.Grid) error {
	for _, run := range g.Runs() {
		if _, err := g.RunSettings(run); err != nil {
			return fmt.Errorf("run %s: %w", run.Key(), err)
		}
	}
	return nil
}

// applyTasks adds the tasks of --tasks to g and their configs to the shared choices.
func (f *sweepFlags) applyTasks(g *sweep.Grid, shared *resolver.Request) error {
	t, err := job.ReadTasks(strings.Join(f.tasks, ","))
	if err != nil {
		return err
	}

	tasks, err := t.List()
	if err != nil {
		return err
	}

	g.Tasks = nil
	for _, task := range tasks {
		g.Tasks = append(g.Tasks, task.Name())
	}

	shared.TaskConfigs = t.TaskConfigs
	shared.Data = cmp.Or(shared.Data, t.Dir)
	return nil
}

// checkSplits verifies that every task has the required splits, so that a sweep fails early.
func checkSplits(g sweep.Grid) error {
	s := g.Settings
	tasks, err := job.ParseTasks(strings.Join(g.Tasks, ","), s.TaskConfigs...)
	if err != nil {
		return err
	}

	for _, task := range tasks {
		if _, err := task.Fields(dataset.Template(s.Template)); err != nil {
			return err
		}
		for _, split := range []string{"train", cmp.Or(s.EvalSplit, "val")} {
			fsys, task, err := s.OpenSplit(nil, task, split)
			if err != nil {
				return err
			}

			exists, err := dataset.HasSplit(fsys, task, split)
			if err != nil {
				return err
			}
			if !exists {
				return fmt.Errorf("task %s has no %s split in %s; add it, or use --eval-split train to evaluate on "+
					"the training data",
					task.Name(), split, s.Data)
			}
		}
	}

	return nil
}

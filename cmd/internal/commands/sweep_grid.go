package commands

import (
	"cmp"
	"context"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset"
)

func recipesOf(runs []*sweep.Trial) string {
	recipes := map[string]bool{}
	for _, r := range runs {
		recipes[r.Settings.Recipe] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(recipes)), " or ")
}

// fixedAxes returns an axis of one value for each job flag that is set.
func (f *sweeper) fixedAxes() (axes []sweep.Axis) {
	values := f.cmd.Values()
	for _, name := range f.jobFlags {
		if f.cmd.Changed(name) {
			axes = append(axes, sweep.Axis{Flag: name, Values: []sweep.Value{{Text: values[name]}}})
		}
	}
	return axes
}

// variedAxes returns the axes of --vary and its shorthands.
func (f *sweeper) variedAxes() (axes []sweep.Axis, err error) {
	for i, s := range sweepShorthands {
		axis, err := sweep.NewAxis(s.flag, f.lists[i])
		if err != nil {
			return nil, f.cmd.Usagef("--%s: %s", s.name, err)
		}
		if axis.Values != nil {
			axes = append(axes, axis)
		}
	}

	train, jobFlags := f.newJobCommand()
	for _, text := range f.vary {
		axis, err := sweep.ParseAxis(text)
		if err != nil {
			return nil, f.cmd.Usagef("--vary %s: %s", text, err)
		}
		flag := train.Cobra().Flags().Lookup(axis.Flag) // This also finds aliases.
		if flag == nil || !slices.Contains(jobFlags.Names(), flag.Name) {
			return nil, f.cmd.Usagef("--vary %s: want a job flag of dpt train, such as %s",
				text, cmp.Or(cli.Nearest(axis.Flag, jobFlags.Names()), "init-from"))
		}

		axis.Flag = flag.Name
		if slices.ContainsFunc(axes, func(other sweep.Axis) bool { return other.Flag == axis.Flag }) {
			return nil, f.cmd.Usagef("--vary %s: %s is varied twice; list all of its values once", text, axis.Flag)
		}
		axes = append(axes, axis)
	}
	return axes, nil
}

// newJobCommand returns a command that parses one run's flags with the definitions of dpt train.
func (f *sweeper) newJobCommand() (*cli.Command, *flags.Job) {
	cmd := cli.NewCommand(f.cmd.Name, "", "")
	cmd.CommandLineOnly = true // The sweep's own flags have read the environment.
	return cmd, flags.BindJob(cmd)
}

// resolveRuns returns the runs of the shard, and points f.out at its directory.
func (f *sweeper) resolveRuns(ctx context.Context) ([]*sweep.Trial, error) {
	varied, err := f.variedAxes()
	if err != nil {
		return nil, err
	}
	user := append(f.fixedAxes(), varied...)

	var runs []*sweep.Trial
	f.inferred = resolver.InferredTasks{}
	begun := begunRuns(f.out)

	cells := map[string]*sweep.Trial{} // Resolving may read all of the data, and does not depend on the seed.
	for _, point := range sweep.Points(append(sweep.Preset(f.preset, user), user...)) {
		cell := point.Without("seed")
		if cells[cell.String()] == nil {
			cells[cell.String()], err = f.resolveCell(ctx, cell, continuedBy(cell, begun))
			if err != nil {
				return nil, err
			}
		}

		r := *cells[cell.String()]
		r.Point = r.Point.With("seed", point["seed"])
		r.Settings.Seed, err = strconv.ParseUint(point["seed"], 10, 64)
		if err != nil {
			return nil, f.cmd.Usagef("--seeds %s: want integers of at least 0", point["seed"])
		}
		runs = append(runs, &r)
	}

	if err := f.refuseUnused(runs, varied); err != nil {
		return nil, err
	}
	runs, err = f.selectShard(nameRuns(runs))
	if err != nil {
		return nil, err
	}
	return f.planner().KeepRecordedSettings(runs)
}

// resolveCell resolves the runs that differ only in their seed. continued may be nil.
func (f *sweeper) resolveCell(ctx context.Context, point sweep.Point, continued *job.Settings) (*sweep.Trial, error) {
	for {
		cmd, jobFlags := f.newJobCommand()
		if err := cmd.Parse(point.Args()); err != nil {
			return nil, err
		}
		jobFlags.Inferred = f.inferred
		jobFlags.Continued = func(string) *job.Settings { return continued }
		resolved, err := jobFlags.Resolve(ctx, f.jobLogger, f.stderr)
		if err != nil {
			return nil, err
		}
		if resolved.EvalEvery < 0 {
			return nil, f.cmd.Usagef("--eval-every -1: a sweep compares evaluations, want 0 or a number of steps")
		}

		refined := f.refine(point, resolved)
		if maps.Equal(refined, point) {
			return &sweep.Trial{Point: point, Settings: resolved.Settings}, nil
		}
		point = refined
	}
}

// refine makes one change to a point that depends on its resolved settings, or none.
func (f *sweeper) refine(point sweep.Point, s *resolver.Resolved) sweep.Point {
	onSuperGLUE := s.Family == job.EncoderDecoder && s.TaskConfigs == nil && s.Task != dataset.Pairs
	switch {
	case f.preset != sweep.Custom && onSuperGLUE && s.Recipe == resolver.Standard && point["recipe"] == "":
		return point.With("recipe", resolver.Paper)
	case f.preset == "fewshot" && s.Recipe == resolver.Paper && !s.OnlyFitsHead() && point["eval-every"] == "":
		return point.With("eval-every", sweep.FewShotEvalEvery)
	case s.SkipsHoldout: // Methods are comparable only on the same examples.
		return point.With("eval-split", "val")
	}

	// Runs that differ only in flags without an effect become one. The flag init stays, because it
	// also selects the model.
	unused := s.Unused()
	delete(unused, "init")
	return point.Without(slices.Collect(maps.Keys(unused))...)
}

// refuseUnused returns an error if no run has taken one of the user's values.
func (f *sweeper) refuseUnused(runs []*sweep.Trial, varied []sweep.Axis) error {
	const where = "on any run of the sweep; omit it, or add a method that uses it"
	isUsed := func(flag string, v sweep.Value) bool {
		return slices.ContainsFunc(runs, func(r *sweep.Trial) bool { return r.Point.Uses(flag, v) })
	}

	for _, axis := range varied {
		for _, v := range axis.Values {
			if !isUsed(axis.Flag, v) {
				return f.cmd.Usagef("--%s %s has no effect %s", axis.Flag, v.Text, where)
			}
		}
	}

	var unused []string
	for _, axis := range f.fixedAxes() {
		if !isUsed(axis.Flag, axis.Values[0]) {
			unused = append(unused, axis.Flag)
		}
	}
	return f.cmd.Refuse(where, unused...)
}

// nameRuns names the runs, and removes those that repeat another's settings.
func nameRuns(runs []*sweep.Trial) (distinct []*sweep.Trial) {
	seen := map[string]bool{}
	for _, r := range runs {
		r.Name = sweep.RunName(r.Settings, r.Point)
		if !seen[r.Name] {
			seen[r.Name] = true
			distinct = append(distinct, r)
		}
	}
	return distinct
}

// selectShard assigns the runs in the order of their seeds, so that adding a higher seed moves no run
// to another shard.
func (f *sweeper) selectShard(runs []*sweep.Trial) (_ []*sweep.Trial, err error) {
	var shard sweep.Shard
	if f.shard != "" {
		shard, err = sweep.ParseShard(f.shard)
		if err != nil {
			return nil, f.cmd.Usagef("--shard: %s", err)
		}
	}
	f.out = shard.Dir(f.out)

	bySeed := func(a, b *sweep.Trial) int { return cmp.Compare(a.Settings.Seed, b.Settings.Seed) }
	for i, r := range slices.SortedStableFunc(slices.Values(runs), bySeed) {
		if shard.Has(i) {
			r.Dir = filepath.Join(f.out, sweep.RunsDir, r.Name)
		}
	}
	return slices.DeleteFunc(runs, func(r *sweep.Trial) bool { return r.Dir == "" }), nil
}

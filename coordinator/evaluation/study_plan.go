package evaluation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
)

// plan returns the runs that have no current scores.
func (s Study) plan(ctx context.Context, dir string) (pending []candidate, _ error) {
	found, err := sweep.Search(dir)
	if err != nil {
		return nil, err
	}

	loaded := map[string][]Split{}
	for _, f := range found {
		if f.Run == nil || !f.Run.Finished || f.Run.Settings == nil {
			continue
		}
		c, err := s.planRun(ctx, f, loaded)
		if err != nil {
			return nil, fmt.Errorf("run %s: %w", f.Dir, err)
		}
		if c != nil {
			pending = append(pending, *c)
		}
	}
	return pending, nil
}

// planRun returns nil if a run needs no new scores. loaded holds the rows that earlier runs have read.
func (s Study) planRun(ctx context.Context, f sweep.Found, loaded map[string][]Split) (*candidate, error) {
	known, err := s.knownScores(f)
	if err != nil {
		return nil, err
	}
	spec, chosen := f.Run.Spec, f.Run.Settings
	if s.validates() && s.isComplete(known, spec) {
		return nil, nil
	}
	if s.validates() && f.Run.EvalRowsDigest == "" {
		s.Rows.Logger.Warn("skipping a run that has no validation rows", "run", filepath.Base(f.Dir))
		return nil, nil
	}

	key := fmt.Sprint(chosen.Data, chosen.Reading, spec.Task, spec.TaskConfigs, spec.Template, spec.TrainDigest,
		spec.EvalDigest, spec.MaxEvalSamples)
	if loaded[key] == nil {
		loaded[key], err = s.load(ctx, f.Run)
		if err != nil {
			return nil, err
		}
	}

	c := &candidate{Found: f, splits: slices.Clone(loaded[key])}
	switch choseState := c.rowsDigest() == f.Run.EvalRowsDigest; {
	case s.validates() && !choseState:
		return nil, fault.Permanent(errors.New("these are not the rows that it was validated on; restore those, " +
			"or pass --split test"))
	case !s.validates() && choseState:
		return nil, fault.Permanent(errors.New("it was validated on these rows, so they chose its state and " +
			"cannot test it; pass a file of other rows as --data"))
	}

	sameRows := known.RowsDigest == c.rowsDigest() && known.Examples == c.examples()
	if sameRows && known.DType == s.dtype() && s.isComplete(known, spec) {
		return nil, nil
	}
	return c, c.addMetrics(slices.Concat(known.Metrics, s.wanted()))
}

// knownScores returns the scores that a run already has, which may be zero.
func (s Study) knownScores(f sweep.Found) (sweep.Scores, error) {
	known, err := s.file().Read(f.Dir, f.Run)
	if known != nil || err != nil || !s.validates() {
		return *cmp.Or(known, &sweep.Scores{}), err
	}
	evaluations, err := outputs.ReadEvaluations(f.Dir)
	if err != nil {
		return sweep.Scores{}, err
	}
	return sweep.RecordedScores(f.Run, evaluations)
}

// wanted returns the metrics to add, without values.
func (s Study) wanted() (metrics dataset.Metrics) {
	for _, name := range s.Rows.Metrics {
		metrics = append(metrics, dataset.Metric{Name: name})
	}
	return metrics
}

// isComplete reports whether scores have a tally, and the wanted metrics for each of a job's tasks.
func (s Study) isComplete(known sweep.Scores, spec job.Spec) bool {
	tasks := strings.Split(spec.Task, ",")
	for _, task := range tasks {
		for _, name := range s.Rows.Metrics {
			if len(tasks) > 1 {
				name = task + "." + name
			}
			if _, ok := known.Metrics.Get(name); !ok {
				return false
			}
		}
	}
	return known.Tally != nil
}

// addMetrics adds to the metrics of the candidate's tasks. A name such as "cb.f1" applies to one task.
func (c *candidate) addMetrics(more dataset.Metrics) (err error) {
	for i, split := range c.splits {
		names := split.Task.Metrics()
		for _, m := range more {
			name := strings.TrimPrefix(m.Name, split.Task.Name()+".")
			if !strings.Contains(name, ".") && name != dataset.F1PerAnswer && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
		if len(names) == len(split.Task.Metrics()) {
			continue
		}

		split.Split = new(*split.Split)
		split.Task, err = split.Task.WithScoring(names, "")
		if err == nil {
			split.Trivial, err = split.Baseline()
		}
		if err != nil {
			return fault.Permanent(err)
		}
		c.splits[i] = split
	}
	return nil
}

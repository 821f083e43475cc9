package sweep

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/fault"
)

// A new run's directory is named after its resolved settings, which an upgrade may change. A sweep
// therefore recognizes its runs by what they have recorded, and not by their names.

// trainedRun is a run in the sweep's directory that has committed a step.
type trainedRun struct {
	*run.Run
	Name string
}

// KeepRecordedSettings gives each run that has trained its recorded settings and its directory. The other
// seeds of such a run get the same settings, because the report averages over them. Its method's other
// runs get the same defaults, because the report compares them.
func (p Planner) KeepRecordedSettings(runs []*Trial) (distinct []*Trial, _ error) {
	trained, err := p.readTrainedRuns()
	if err != nil {
		return nil, err
	}

	changes, unmatched := matchTrainedRuns(runs, trained)
	if changes != nil {
		p.Logger.Warn("a method that an earlier version has begun keeps its recorded defaults; use another " +
			"--out for the current ones")
	}
	for _, t := range unmatched {
		if err := t.keepDefaults(changes); err != nil {
			return nil, err
		}
	}

	seen := map[string]bool{}
	for _, r := range runs {
		r.Dir = filepath.Join(p.Dir, RunsDir, r.Name)
		if !seen[r.Name] { // Other flags may resolve to the recorded settings.
			seen[r.Name] = true
			distinct = append(distinct, r)
		}
	}
	return distinct, nil
}

// matchTrainedRuns lets the trials take recorded settings. It returns how that has changed any of them,
// and the trials that have found none.
//
// Equal settings precede equal choices. For example, a user may add per-layer-dpt to a sweep in which dpt
// had that meaning. The old runs then belong to per-layer-dpt, and dpt must train the paper's method.
func matchTrainedRuns(trials []*Trial, trained []trainedRun) (changes []change, unmatched []*Trial) {
	unclaimed := slices.DeleteFunc(slices.Clone(trained), func(other trainedRun) bool {
		return slices.ContainsFunc(trials, func(t *Trial) bool { return t.resolvesTo(other) })
	})

	for _, t := range trials {
		var matches []trainedRun
		for _, other := range trained {
			if t.resolvesTo(other) || t.repeats(other) && slices.Contains(unclaimed, other) {
				matches = append(matches, other)
			}
		}
		if len(matches) == 0 {
			unmatched = append(unmatched, t)
			continue
		}

		resolved := t.Settings
		own := slices.IndexFunc(matches, func(other trainedRun) bool { return other.Spec.Seed == resolved.Seed })
		t.Settings = t.settingsUnder(matches[max(own, 0)])
		t.Name = RunName(t.Settings, t.Point)
		if own >= 0 {
			t.Name = matches[own].Name
		}
		if !t.Settings.SameJob(resolved) {
			changes = append(changes, change{current: resolved, recorded: t.Settings})
		}
		t.Settings.Accepted = true
	}
	return changes, unmatched
}

// settingsUnder returns the settings of a trained run with the trial's files and seed.
func (t *Trial) settingsUnder(other trainedRun) job.Settings {
	request := t.Point.Without("steps", "epochs") // A sweep never extends a run.
	s := other.SettingsFor(run.Choices(request), t.Settings)
	s.Seed = t.Settings.Seed
	s.SkipUntuned = false // ShareUntuned decides that.
	return s
}

// resolvesTo reports whether the trial is the job of a trained run, apart from the seed, whatever it chose.
func (t *Trial) resolvesTo(other trainedRun) bool {
	return other.HasPaths(run.Choices(t.Point)) && t.hasTasksOf(other) && t.settingsUnder(other).SameJob(t.Settings)
}

// repeats reports whether the trial has the choices of a trained run, apart from the seed.
func (t *Trial) repeats(other trainedRun) bool {
	point := t.Point.With("seed", strconv.FormatUint(other.Spec.Seed, 10))
	return other.Compare(run.Choices(point)) == run.Same && t.hasTasksOf(other)
}

// hasTasksOf reports whether no task config has been edited since a run trained. Such a task has new runs.
func (t *Trial) hasTasksOf(other trainedRun) bool {
	now := job.Settings{TaskConfigs: t.settingsUnder(other).TaskConfigs}
	return now.SameJob(job.Settings{TaskConfigs: other.Settings.TaskConfigs})
}

// readTrainedRuns returns the runs in the sweep's directory whose settings this version can use. It
// returns only I/O errors, because later checks explain a file that is missing or invalid.
func (p Planner) readTrainedRuns() (trained []trainedRun, _ error) {
	entries, err := os.ReadDir(filepath.Join(p.Dir, RunsDir))
	if fault.IsIO(err) {
		return nil, err
	}
	for _, entry := range entries {
		dir := filepath.Join(p.Dir, RunsDir, entry.Name())
		r, err := run.Open(dir)
		if fault.IsIO(err) {
			return nil, err
		}
		// An extended run has had another schedule than a trial of its length.
		if r != nil && r.CheckFormat() == nil && r.HasSteps(dir) && len(r.ExtendedFrom) == 0 {
			trained = append(trained, trainedRun{Run: r, Name: entry.Name()})
		}
	}
	return trained, nil
}

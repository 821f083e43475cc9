package sweepcmd

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/fault"
)

// A run's directory is named after its resolved settings. After an upgrade that changes a default, the
// same command would therefore abandon its runs and start others. To prevent that, a sweep also
// recognizes a run by its flags.

// trainedRun is a run in the sweep's directory that has committed a step.
type trainedRun struct {
	name     string
	settings job.Settings
	// points holds the run's flags according to its job.json and to the plan. Either may have lost them:
	// dpt resume replaces those in job.json, and each command replaces the plan.
	points []string
}

// keepRecordedSettings gives each run that has trained its recorded settings and its directory. The other
// seeds of such a run get the same settings, because the report averages over them.
func (f *sweeper) keepRecordedSettings(runs []*run) (distinct []*run, _ error) {
	trained, err := f.readTrainedRuns()
	if err != nil {
		return nil, err
	}

	if changed := matchTrainedRuns(runs, trained); changed {
		f.jobLogger.Warn("runs that an earlier version has begun keep their recorded settings; use another " +
			"--out for the current defaults")
	}

	seen := map[string]bool{}
	for _, r := range runs {
		r.dir = filepath.Join(f.out, sweep.RunsDir, r.name)
		if !seen[r.name] { // Other flags may resolve to the recorded settings.
			seen[r.name] = true
			distinct = append(distinct, r)
		}
	}
	return distinct, nil
}

// matchTrainedRuns lets the runs take recorded settings, and reports whether that has changed any of them.
//
// A match by name precedes one by flags. For example, a user may add per-layer-dpt to a sweep in which dpt
// had that meaning. The old runs then belong to per-layer-dpt, and dpt must train the paper's method.
func matchTrainedRuns(runs []*run, trained []trainedRun) (changed bool) {
	unmatched := slices.Clone(runs)
	var unclaimed []trainedRun
	for _, other := range trained {
		index := slices.IndexFunc(unmatched, func(r *run) bool { return r.name == other.name })
		if index < 0 {
			unclaimed = append(unclaimed, other)
		} else {
			unmatched = slices.Delete(unmatched, index, index+1)
		}
	}

	for _, r := range unmatched {
		if r.takeRecordedSettings(unclaimed) {
			changed = true
		}
	}
	return changed
}

// takeRecordedSettings gives r the settings of a trained run that had its flags, apart from the seed. If
// that run had its seed too, r also takes its name. It reports whether the settings of r have changed.
func (r *run) takeRecordedSettings(trained []trainedRun) (changed bool) {
	resolved := r.settings
	for _, other := range trained {
		point := r.point.With("seed", strconv.FormatUint(other.settings.Seed, 10))
		sameFlags := slices.Contains(other.points, point.String())
		sameTask := equalJSON(other.settings.TaskConfigs, resolved.TaskConfigs) // An edited task has new runs.
		if !sameFlags || !sameTask {
			continue
		}

		r.settings = other.settings.WithFilesOf(resolved)
		r.settings.Seed = resolved.Seed
		r.settings.SkipUntuned = false // shareUntuned decides that.
		r.name = sweep.RunName(r.settings, r.point)
		if other.settings.Seed == resolved.Seed {
			r.name = other.name
			break
		}
	}
	return !equalJSON(r.settings, resolved)
}

func equalJSON(a, b any) bool {
	encodedA, _ := json.Marshal(a) // Valid settings can be encoded.
	encodedB, _ := json.Marshal(b)
	return bytes.Equal(encodedA, encodedB)
}

// readTrainedRuns returns the runs in the sweep's directory whose settings this version can use. It
// returns only I/O errors, because later checks explain a file that is missing or invalid.
func (f *sweeper) readTrainedRuns() (trained []trainedRun, _ error) {
	plan, err := sweep.ReadPlan(f.out)
	if fault.IsIO(err) {
		return nil, err
	}
	plannedFlags := map[string]string{}
	for _, planned := range plan.Runs {
		plannedFlags[planned.Name] = planned.Flags
	}

	entries, err := os.ReadDir(filepath.Join(f.out, sweep.RunsDir))
	if fault.IsIO(err) {
		return nil, err
	}
	for _, entry := range entries {
		dir := filepath.Join(f.out, sweep.RunsDir, entry.Name())
		file, err := outputs.ReadJobFile(dir)
		if fault.IsIO(err) {
			return nil, err
		}
		if file == nil || file.Request == nil || file.Request.CheckFormat() != nil || !file.HasSteps(dir) {
			continue
		}
		if len(file.ExtendedFrom) > 0 {
			continue // Its flags no longer describe its length.
		}

		point := sweep.Point(maps.Clone(file.Flags))
		maps.DeleteFunc(point, func(flag, _ string) bool { return !slices.Contains(f.jobFlags, flag) })
		points := []string{point.String(), plannedFlags[entry.Name()]}
		trained = append(trained, trainedRun{name: entry.Name(), settings: *file.Request, points: points})
	}
	return trained, nil
}

package dataset

import (
	"errors"
	"io/fs"
	"path"
	"slices"
)

// Reading selects other rules than those of a new job for turning files into splits. A run keeps the
// rules with which it started, because it could not resume on other examples. None of them gives a
// wrong example. The zero value is that of a new job.
type Reading struct {
	// HoldsOutEachClass gives the holdout an input of every class that has at least ten.
	HoldsOutEachClass bool `json:",omitempty"`
	// IgnoresDoubtfulColumn trains on all rows if a file offers a split that a column marks too.
	IgnoresDoubtfulColumn bool `json:",omitempty"`
	// IgnoresMatchedSplits does not take a file such as validation_matched.jsonl for its split.
	IgnoresMatchedSplits bool `json:",omitempty"`
	// RanksFiles takes the first of several candidates for the training or validation split; see rankedFiles.
	RanksFiles bool `json:",omitempty"`
	// ValidatesOnDefaultName takes a file such as val.csv for the validation split, whatever the name of the
	// training file, unless the task names another. It needs RanksFiles.
	ValidatesOnDefaultName bool `json:",omitempty"`
	// WidensFloat32 writes a 32-bit float in Parquet with the digits of a 64-bit one, so that 3.8 is
	// 3.799999952316284.
	WidensFloat32 bool `json:",omitempty"`
}

// WithReading returns a copy of the task that reads its files by the given rules.
func (t Task) WithReading(r Reading) Task {
	if r == t.spec.Reading {
		return t // A built-in task must remain comparable.
	}
	s := *t.spec
	s.Reading = r
	return Task{&s}
}

// rankedFiles finds the training or validation files of a run that has RanksFiles.
func (s search) rankedFiles(split string) ([]string, error) {
	known, _ := s.knownFiles(split)
	hasTable := len(known) == 1 && s.holdsSplit(s.fsys, known[0], split)
	if split == splitVal && s.fileOf(splitTrain) != "" && !s.Reading.ValidatesOnDefaultName && known != nil {
		if hasTable {
			return known, nil
		}
		alike, err := namedAlike(s.fsys, known[0], split)
		hasOtherFormat := func(name string) bool { return path.Ext(name) != path.Ext(known[0]) }
		if same := slices.DeleteFunc(slices.Clone(alike), hasOtherFormat); len(same) > 0 {
			alike = same
		}
		if err != nil || len(alike) == 1 {
			return alike, err
		}
		if alike != nil || s.hasPlainTraining() && !s.isVariant(known[0]) {
			return nil, fs.ErrNotExist
		}
	}

	plain, err := s.plainNames(split)
	isJSONL := func(files []string) bool { return path.Base(files[0]) == stemOf(files[0])+".jsonl" }
	switch first := max(slices.IndexFunc(plain, isJSONL), 0); {
	case errors.Is(err, fs.ErrNotExist) && hasTable:
		return known, nil
	case err != nil:
		return nil, err
	case slices.Equal(plain[first], known) && !s.Reading.ValidatesOnDefaultName:
		return nil, fs.ErrNotExist
	case len(plain) > 1 && !isJSONL(plain[first]):
		return nil, s.ambiguous(split, []candidate{{files: plain[0]}, {files: plain[1]}})
	default:
		return plain[first], nil
	}
}

package dataset

// Reading selects other rules than those of a new job for turning files into splits. A run keeps the
// rules with which it started, because it could not resume on other examples. None of them gives a
// wrong example. The zero value is that of a new job.
type Reading struct {
	// HoldsOutEachClass gives the holdout an input of every class that has at least ten.
	HoldsOutEachClass bool `json:",omitempty"`
	// IgnoresMatchedSplits does not take a file such as validation_matched.jsonl for its split.
	IgnoresMatchedSplits bool `json:",omitempty"`
	// ValidatesOnDefaultName takes a file such as val.csv for the validation split, whatever the name of the
	// training file, unless the task names another.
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

package leader

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model/adapter"
)

// errImplausible marks a result that a correct worker can compute from wrong sums.
var errImplausible = errors.New("implausible")

// checkReport rejects step reports that a correct worker could not produce from the right sums.
func checkReport(r *coordpb.Report) error {
	if _, err := ids.DigestOf(r.StateDigest); err != nil {
		return fmt.Errorf("a state %w", err)
	}
	if r.Tokens < 1 {
		return fmt.Errorf("%d tokens, want at least 1", r.Tokens)
	}

	for _, f := range []struct {
		name  string
		value float64
	}{
		{"loss sum", r.LossSum},
		{"learning rate", r.LearningRate},
		{"gradient norm", r.GradNorm},
	} {
		if math.IsNaN(f.value) || math.IsInf(f.value, 0) {
			return fmt.Errorf("a %s of %v, want a finite number", f.name, f.value)
		}
	}

	_, err := parseFit(r.Fit)
	return err
}

// parseFit decodes and validates Report.Fit, which may be empty.
func parseFit(data []byte) (fit adapter.FitResult, err error) {
	if len(data) == 0 {
		return fit, nil
	}

	const maxBytes = 32 << 20 // The confusions of thousands of classes take megabytes.
	if len(data) > maxBytes || json.Unmarshal(data, &fit) != nil {
		return fit, errors.New("a malformed result of the fit")
	}
	if s := fit.HeldOut; s != nil && (min(s.MicroF1, s.MacroF1) < 0 || max(s.MicroF1, s.MacroF1) > 100.001) {
		return fit, fmt.Errorf("%w cross-validated scores of %v and %v, want percentages",
			errImplausible, s.MicroF1, s.MacroF1)
	}
	return fit, nil
}

// checkOutputs rejects evaluation outputs that the model could not produce for the examples of set
// in [from, to).
func checkOutputs(set *job.TokenizedSet, from, to, vocabulary int, outputs []*coordpb.Output) error {
	if len(outputs) != to-from {
		return fmt.Errorf("%d outputs, want %d", len(outputs), to-from)
	}

	for i, e := range set.Examples[from:to] {
		o := outputs[i]
		limits := set.Limits[set.Tasks[from+i]]
		terms := int64(limits.LossTerms(e.Target))
		limit := float64(max(1, terms)) * math.MaxFloat32 // The bound keeps the total loss finite.
		err := limits.CheckOutput(o.Tokens, vocabulary)
		switch {
		case err != nil:
			return err
		case o.LossTokens != terms:
			return fmt.Errorf("a loss over %d tokens, want %d", o.LossTokens, terms)
		case !(math.Abs(o.LossSum) <= limit): // The negation also catches NaN.
			return fmt.Errorf("a loss of %v, want a finite float32 for each token", o.LossSum)
		}
	}

	return nil
}

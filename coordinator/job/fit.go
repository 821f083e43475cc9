package job

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

// CrossValidation is the Spec.EvalSplit of a job that only fits a head and has no validation split.
// Its score comes from folds of the training split, and its head from all of that split.
const CrossValidation = "cross-validation"

// A micro-batch of the fit has at most about this many examples and tokens. Large ones amortize the
// exact sum, and small ones spread over more workers.
const fitBatchExamples, fitBatchTokens = 256, 8192

// fitBatches tokenizes all training examples and divides them into micro-batches, of which batch i
// belongs to fold i mod folds. Folds are stratified by class, and equal inputs share a fold.
func (t *training) fitBatches(seed uint64) (batches [][]encoded, folds int) {
	type keyed struct {
		encoded
		key uint64 // key is a seeded hash of the input.
	}
	examples := make([]keyed, t.size())
	foldOf := map[uint64]int{}

	classes := map[int32]bool{}
	var buffer []byte
	tokens := 0
	for i := range examples {
		e := encode(t.example(i))
		buffer = binary.LittleEndian.AppendUint64(buffer[:0], seed)
		for _, id := range e.Source {
			buffer = binary.LittleEndian.AppendUint32(buffer, uint32(id))
		}
		digest := ids.Sum(buffer)
		examples[i] = keyed{e, binary.LittleEndian.Uint64(digest[:])}
		tokens += len(e.Source)
		for _, class := range e.Target {
			classes[class] = true
		}
	}

	slices.SortStableFunc(examples, func(a, b keyed) int {
		return cmp.Or(slices.Compare(a.Target, b.Target), cmp.Compare(a.key, b.key))
	})

	for _, r := range examples {
		if _, seen := foldOf[r.key]; !seen {
			foldOf[r.key] = len(foldOf)
		}
	}

	folds = min(adapter.MaxFolds, len(foldOf))
	if len(foldOf) < 2*len(classes) {
		folds = 1 // Most held-out examples would belong to classes without training examples.
	}
	fullBatches := max((len(examples)-1)/fitBatchExamples, (tokens-1)/fitBatchTokens)
	perFold := min(fullBatches/folds+1, len(examples)/folds) // A document may exceed fitBatchTokens.
	batches = make([][]encoded, folds*perFold)

	sizes := make([]int, folds)
	for _, r := range examples {
		fold := foldOf[r.key] % folds
		batchInFold := sizes[fold] % perFold
		i := batchInFold*folds + fold
		batches[i] = append(batches[i], r.encoded)
		sizes[fold]++
	}

	return batches, folds
}

// crossValidates reports whether the job's only score is that of its fit.
func (l *loader) crossValidates() bool {
	return l.Spec.Steps == 1 && l.planner.folds > 1 && l.settings.EvalEvery >= 0 && len(l.Eval.Splits) == 0
}

// CrossValidated returns those of the task's metrics that a fit reports, or else the fit's accuracy
// or micro-F1, and the score that stands for them.
func (j *Job) CrossValidated(s adapter.FitScores) (metrics dataset.Metrics, score float64) {
	overall := "accuracy"
	if j.Spec.Head.MultiLabel {
		overall = "f1_micro"
	}
	known := map[string]float64{overall: s.MicroF1, "f1_macro": s.MacroF1}

	for _, name := range j.MetricNames {
		if value, ok := known[name]; ok {
			metrics = append(metrics, dataset.Metric{Name: name, Value: value})
		}
	}

	if metrics == nil {
		metrics = dataset.Metrics{{Name: overall, Value: s.MicroF1}}
	}
	return metrics, j.Spec.selectionScore(metrics)
}

package adapter

import (
	"math"
	"slices"

	"github.com/dptune/dpt/internal/gauss"
)

// FitScores are cross-validated scores. The metrics are percentages, as scikit-learn defines them.
type FitScores struct {
	Examples int     `json:"examples"`
	Loss     float64 `json:"loss"`     // Loss is the mean weighted loss, in nats.
	MicroF1  float64 `json:"f1_micro"` // MicroF1 is the accuracy of a single-label head.
	MacroF1  float64 `json:"f1_macro"`

	Classes    []FitClass     `json:"classes,omitempty"`    // Only a multi-label head has Classes.
	Confusions []FitConfusion `json:"confusions,omitempty"` // Only a single-label head has Confusions.
}

// candidate is the result of cross-validating one value of C.
type candidate struct {
	c           float64
	models      [][]float64 // models holds the solution without each held-out fold.
	examples    int
	temperature float64 // temperature divides the logits.
	loss        float64 // loss is the mean held-out loss at that temperature.
	counts      histogram
}

// allTemperatures lists the divisors of the logits that cross-validation can try, starting with 1.
var allTemperatures = []float64{1, 0.84, 0.71, 0.59, 0.5, 0.42, 0.35, 0.3, 0.25}

// temperatures returns the part of allTemperatures that suits the head.
//
// Strong regularization gives the most accurate heads, but also small logits, whose loss is high.
// Temperature scaling (Guo et al., 2017) corrects that without changing any prediction. It would
// change a multi-label head's predictions, whose thresholds apply to probabilities.
func (f *fitter) temperatures() []float64 {
	if f.MultiLabel {
		return allTemperatures[:1]
	}
	return allTemperatures
}

// search returns the candidate with the lowest held-out loss. It moves from the default in the
// direction in which the loss falls, and starts each solution from its neighbor's.
func (f *fitter) search() (*candidate, error) {
	enoughFolds := (enoughHeldOut*f.Fit.Folds + f.Fit.Examples - 1) / f.Fit.Examples
	folds := min(f.Fit.Folds, enoughFolds)
	zeroModel := make([]float64, f.Classes*f.width)
	best, err := f.crossValidate(defaultC, slices.Repeat([][]float64{zeroModel}, folds))
	factor := 3.0
	for i := 0; i < maxSearch && err == nil; i++ {
		var next *candidate
		next, err = f.crossValidate(float64(best.c*factor), best.models)
		switch {
		case err != nil:
		case next.loss < best.loss:
			best = next
		case i > 0:
			return best, nil
		default:
			factor = 1 / factor
		}
	}

	return best, err
}

// crossValidate solves for c without each of the first len(starts) folds, and scores those folds.
func (f *fitter) crossValidate(c float64, starts [][]float64) (*candidate, error) {
	result := &candidate{c: c}
	temperatures := f.temperatures()
	total := make([]float64, f.heldOutSize())
	for fold, start := range starts {
		w := slices.Clone(start)
		if _, err := f.solve(w, c, fold, searchTolerance); err != nil {
			return nil, err
		}

		sums, err := f.scoreFold(w, fold)
		if err != nil {
			return nil, err
		}
		for i, v := range sums {
			total[i] += v
		}
		result.models = append(result.models, w)
	}

	examples := total[0]
	losses := total[1:][:len(temperatures)]
	result.examples = int(examples)
	result.counts = total[1+len(temperatures):]

	chosen := 0
	if result.counts.misses(f.Classes) >= enoughMisses {
		chosen = slices.Index(losses, slices.Min(losses))
	}
	result.temperature = temperatures[chosen]
	result.loss = losses[chosen] / examples
	return result, nil
}

// enoughMisses is the smallest number of held-out errors for which a temperature other than 1 is
// chosen. Without errors, the lowest temperature always wins, and makes the head overconfident.
const enoughMisses = 10

// heldOutSize returns the length of the result of scoreFold.
func (f *fitter) heldOutSize() int {
	histogramSize := f.Classes * 2 * bins
	return 1 + len(f.temperatures()) + histogramSize
}

// scoreFold evaluates the model w on one fold. It returns the number of examples, followed by their
// summed loss at each temperature, and then their histogram.
func (f *fitter) scoreFold(w []float64, fold int) ([]float64, error) {
	forward := f.forward(w)
	temperatures := f.temperatures()
	losses := make([]float64, len(temperatures))
	scaled := make([]float64, f.Classes)

	return f.sum(f.heldOutSize(), func(b FitBatch) []float32 {
		if b.Index%f.Fit.Folds != fold {
			return nil
		}

		out := resize(&f.out, f.heldOutSize())
		clear(out)
		clear(losses)
		counts := out[1+len(temperatures):]
		forward(b, func(i int, z []float64) {
			f.count(counts, z, b.Targets[i])
			for t, temperature := range temperatures {
				for class, logit := range z {
					scaled[class] = logit / temperature
				}
				losses[t] += crossEntropy(scaled, b.Targets[i], f.MultiLabel, f.ClassWeights)
			}
		})

		out[0] = float32(len(b.Targets))
		for t, loss := range losses {
			out[1+t] = float32(loss)
		}
		return out
	})
}

// bins is the resolution of a histogram, and so of the thresholds.
const bins = 20

// histogram is row-major [classes, 2, bins]. For each class, it counts the negative and then the
// positive examples by predicted probability. A threshold k predicts the class from bin k on.
type histogram []float64

// count adds an example with the logits z to a histogram. A single-label prediction counts as
// certain.
func (f *fitter) count(h []float32, z []float64, target []int32) {
	top := slices.Index(z, slices.Max(z))
	for class, v := range z {
		bin := 0
		if f.MultiLabel {
			bin = min(bins-1, int(bins*gauss.Exp(-logSumExp(0, -v))))
		} else if class == top {
			bin = bins - 1
		}
		if slices.Contains(target, int32(class)) {
			bin += bins
		}
		h[2*bins*class+bin]++
	}
}

// outcomes returns the true positives, false positives and false negatives of a class.
func (h histogram) outcomes(class, threshold int) (tp, fp, fn float64) {
	negative := h[2*bins*class:][:bins]
	positive := h[2*bins*class+bins:][:bins]
	for bin := range bins {
		if bin >= threshold {
			tp += positive[bin]
			fp += negative[bin]
		} else {
			fn += positive[bin]
		}
	}
	return tp, fp, fn
}

// misses returns the number of true labels that are not predicted at a threshold of one half.
func (h histogram) misses(classes int) (total float64) {
	for class := range classes {
		_, _, fn := h.outcomes(class, bins/2)
		total += fn
	}
	return total
}

func f1(tp, fp, fn float64) float64 { return 200 * tp / max(tp+tp+fp+fn, 1) }

// scores returns the F1 scores for one threshold per class. Unless the task is multi-label, the
// macro average omits classes that are neither present nor predicted.
func (h histogram) scores(thresholds []int, multiLabel bool) (s FitScores) {
	var allTP, allFP, allFN, classes float64
	for class, threshold := range thresholds {
		tp, fp, fn := h.outcomes(class, threshold)
		allTP += tp
		allFP += fp
		allFN += fn
		s.MacroF1 += f1(tp, fp, fn)
		if multiLabel || tp+fp+fn > 0 {
			classes++
		}
	}

	return FitScores{MicroF1: f1(allTP, allFP, allFN), MacroF1: s.MacroF1 / classes}
}

// enoughPositives is the number of held-out positive examples with which a class gets its own
// threshold. With fewer, the best threshold is mostly noise.
const enoughPositives = 50

// thresholds returns the threshold of each class: one half without cross-validation or for a
// single-label head. Otherwise it chooses a shared threshold by the sum of micro-F1 and macro-F1,
// and then adjusts those of frequent classes by their own F1.
func (h histogram) thresholds(c *HeadConfig) []int {
	shared := func(k int) []int { return slices.Repeat([]int{k}, c.Classes) }
	if h == nil || !c.MultiLabel {
		return shared(bins / 2)
	}

	list := shared(bestThreshold(func(k int) float64 {
		s := h.scores(shared(k), true)
		return s.MicroF1 + s.MacroF1
	}))

	for class := range list {
		if tp, _, _ := h.outcomes(class, 0); tp >= enoughPositives {
			list[class] = bestThreshold(func(k int) float64 { return f1(h.outcomes(class, k)) })
		}
	}
	return list
}

// bestThreshold maximizes score. Ties go to the threshold nearest to one half.
func bestThreshold(score func(threshold int) float64) (best int) {
	top := math.Inf(-1)
	for distance := range bins / 2 {
		for _, k := range []int{bins/2 - distance, bins/2 + distance} {
			if s := score(k); s > top {
				best = k
				top = s
			}
		}
	}
	return best
}

package adapter

import (
	"math"
	"slices"

	"github.com/dptune/dpt/internal/kernels"
	"github.com/dptune/dpt/model/internal/linalg"
	"github.com/dptune/dpt/model/optim"
)

// FitConfig describes the first step of a job, which fits the head to the features of all training
// examples by L2-regularized logistic regression.
type FitConfig struct {
	Examples int `json:"examples"`
	// Folds is the number of cross-validation folds. Micro-batch i belongs to fold i mod Folds. With
	// one fold, the regularization, the temperature and the thresholds keep their defaults.
	Folds int `json:"folds"`
}

// FitBatch holds the cached features of one micro-batch.
type FitBatch struct {
	Index    int       // Index is the micro-batch's position in the step.
	Features []float32 // Features is row-major [examples, HeadConfig.Dim].
	Targets  [][]int32 // Targets holds the valid classes of each example.
}

// Summer returns the exact sum, over the batches of all workers, of the vectors of the given size
// that term computes. A nil vector adds nothing. term may reuse its result's memory.
type Summer func(size int, term func(FitBatch) []float32) ([]float64, error)

// FitResult describes a fitted head.
type FitResult struct {
	// C is the inverse strength of the regularization, as in scikit-learn, for standardized features
	// whose mean squared norm is 1.
	C float64 `json:"c"`
	// Temperature is the value by which the solution's weights and biases were divided.
	Temperature float64 `json:"temperature"`
	Passes      int     `json:"passes"` // Passes counts the sums over the features.
	Converged   bool    `json:"converged"`
	Loss        float64 `json:"loss"` // Loss is the mean weighted training loss, in nats.
	// HeldOut holds the scores from cross-validation, or is nil if there is only one fold.
	HeldOut *FitScores `json:"held_out,omitempty"`
}

const (
	// The search for C starts at defaultC and proceeds in factors of three, for up to maxSearch more
	// values.
	defaultC, maxSearch = 9.0, 7
	// Folds are held out in turn until they total enoughHeldOut examples.
	enoughHeldOut = 1500
	// searchTolerance and finalTolerance are values of optim.LBFGS.Tolerance.
	searchTolerance, finalTolerance = 1e-3, 1e-4
	maxCalls                        = 300
	// MaxFolds is the usual value of FitConfig.Folds.
	MaxFolds = 5
	// MaxFitPasses bounds the calls that Fit makes to its Summer.
	MaxFitPasses = 3 + maxConfusionPasses + (MaxFolds*(maxSearch+1)+1)*(maxCalls+1)
)

// noFold holds out no examples.
const noFold = -1

// fitter solves the regression on standardized features with a trailing constant. A model is
// row-major [classes, width].
type fitter struct {
	*HeadConfig
	sum    Summer
	passes int

	width       int
	mean, scale []float32 // A standardized feature is (x-mean)·scale.
	inverse     []float32 // inverse [width, width] is the preconditioner.

	z, logits, residuals, out []float32 // These buffers serve one batch at a time.
}

// FitTo replaces the head's params with the regression's solution. It selects the regularization
// and the temperature that minimize the cross-validated loss, and for a multi-label head the
// thresholds that maximize the cross-validated F1. The final solution uses all examples.
//
// Every worker calls it at the same time. The result depends only on the sums, so it is bitwise
// identical however the batches are distributed.
func (c *HeadConfig) FitTo(params []float32, sum Summer) (FitResult, error) {
	f := &fitter{HeadConfig: c, width: c.Dim + 1}
	f.sum = func(size int, term func(FitBatch) []float32) ([]float64, error) {
		f.passes++
		return sum(size, term)
	}

	if err := f.standardize(); err != nil {
		return FitResult{}, err
	}

	zeroModel := make([]float64, c.Classes*f.width)
	best := &candidate{c: defaultC, temperature: 1, models: [][]float64{zeroModel}}
	var err error
	if c.Fit.Folds > 1 {
		best, err = f.search()
		if err != nil {
			return FitResult{}, err
		}
	}

	res := FitResult{C: best.c, Temperature: best.temperature}
	w := slices.Clone(best.models[0])
	head := c.View(params)
	res.Converged, err = f.solve(w, best.c, noFold, finalTolerance)
	if err != nil {
		return FitResult{}, err
	}

	for i := range w {
		w[i] /= best.temperature
	}
	res.Loss, _, _, err = f.lossGrad(w, noFold)
	if err != nil {
		return FitResult{}, err
	}

	for class := range c.Classes {
		row := w[class*f.width:][:f.width]
		bias := float64(row[c.Dim] * intercept)
		for j, v := range row[:c.Dim] {
			weight := float32(v * float64(f.scale[j]))
			head.Weight[class*c.Dim+j] = weight
			bias -= float64(float64(weight) * float64(f.mean[j]))
		}
		head.Bias[class] = float32(bias)
	}

	thresholds := best.counts.thresholds(c)
	for class := range head.Thresholds {
		head.Thresholds[class] = float32(thresholds[class]) / bins
	}

	if best.counts != nil {
		scores := best.counts.scores(thresholds, c.MultiLabel)
		scores.Examples = best.examples
		scores.Loss = best.loss
		if c.MultiLabel {
			scores.Classes = best.counts.classes(thresholds)
		} else {
			scores.Confusions, err = f.confusions(best.models)
		}
		res.HeldOut = &scores
	}

	res.Passes = f.passes
	return res, err
}

// intercept is the constant feature. Its size makes the penalty on the bias negligible, but keeps
// the bias of a class without examples finite.
const intercept = 10

// ridge is added to the covariance of the preconditioner, in units of the mean variance. It stands
// for the ratio of the penalty to the curvature of the loss, and affects only the speed.
const ridge = 2

// standardize measures the features and derives their scales and the preconditioner.
func (f *fitter) standardize() error {
	d := f.Dim
	width := f.width
	n := float64(f.Fit.Examples)

	means, err := f.sum(d, func(b FitBatch) []float32 {
		ones := resize(&f.residuals, len(b.Targets))
		for i := range ones {
			ones[i] = float32(1 / f.FeatureScale)
		}
		out := resize(&f.out, d)
		kernels.Matmul(out, ones, b.Features, 1, len(ones), d)
		return out
	})
	if err != nil {
		return err
	}

	for _, v := range means {
		// This first scale keeps the second moments within the range of the exact sum.
		f.mean = append(f.mean, float32(v/n*f.FeatureScale))
		f.scale = append(f.scale, float32(1/f.FeatureScale/math.Sqrt(float64(d))))
	}

	moments, err := f.sum(width*width, func(b FitBatch) []float32 {
		rows := len(b.Targets)
		z := f.standardized(b)
		transposed := resize(&f.residuals, len(z))
		for i, v := range z {
			row := i / width
			col := i % width
			transposed[col*rows+row] = v
		}
		out := resize(&f.out, width*width)
		kernels.Matmul(out, transposed, z, width, rows, width)
		return out
	})
	if err != nil {
		return err
	}

	// Give all features about the same variance, without amplifying those that are almost constant.
	variance := 1e-12
	for j := range d {
		variance += moments[j*width+j] / n
	}

	factors := make([]float64, width)
	for j := range d {
		factors[j] = math.Sqrt(1.1 / (float64(float64(d)*(moments[j*width+j]/n)) + variance/10))
		f.scale[j] = float32(float64(f.scale[j]) * factors[j])
	}

	factors[d] = 1
	for i := range moments {
		moments[i] *= float64(factors[i/width]*factors[i%width]) / n
	}

	for j := range width {
		moments[j*width+j] += ridge / float64(d)
	}
	f.inverse = linalg.Inverse(moments, width)
	return nil
}

// resize returns *buffer with n elements, whose values are unspecified.
func resize(buffer *[]float32, n int) []float32 {
	if cap(*buffer) < n {
		*buffer = make([]float32, n)
	}
	*buffer = (*buffer)[:n]
	return *buffer
}

// standardized returns a batch's inputs, [examples, width].
func (f *fitter) standardized(b FitBatch) []float32 {
	z := resize(&f.z, len(b.Targets)*f.width)
	for i := range b.Targets {
		row := z[i*f.width:][:f.Dim]
		mean := f.mean[:f.Dim]
		scale := f.scale[:f.Dim]
		for j, x := range b.Features[i*f.Dim:][:f.Dim] {
			row[j] = (x - mean[j]) * scale[j]
		}
		z[i*f.width+f.Dim] = intercept
	}
	return z
}

// forward returns a function that calls visit with the logits of each example of a batch under the
// model w. visit may overwrite them.
func (f *fitter) forward(w []float64) func(b FitBatch, visit func(i int, logits []float64)) {
	transposed := make([]float32, len(w))
	row := make([]float64, f.Classes)
	for i, v := range w {
		class := i / f.width
		feature := i % f.width
		transposed[feature*f.Classes+class] = float32(v)
	}

	return func(b FitBatch, visit func(int, []float64)) {
		rows := len(b.Targets)
		logits := resize(&f.logits, rows*f.Classes)
		z := f.standardized(b)
		kernels.Matmul(logits, z, transposed, rows, f.width, f.Classes)
		for i := range rows {
			for class := range row {
				row[class] = float64(logits[i*f.Classes+class])
			}
			visit(i, row)
		}
	}
}

// lossGrad returns the mean loss of the model w on the n examples outside a fold, and its gradient.
func (f *fitter) lossGrad(w []float64, fold int) (loss float64, grad []float64, n float64, err error) {
	forward := f.forward(w)
	sums, err := f.sum(len(w)+2, func(b FitBatch) []float32 {
		if b.Index%f.Fit.Folds == fold {
			return nil
		}

		rows := len(b.Targets)
		total := 0.0
		residuals := resize(&f.residuals, f.Classes*rows)
		out := resize(&f.out, len(w)+2)

		forward(b, func(i int, z []float64) {
			total += crossEntropy(z, b.Targets[i], f.MultiLabel, f.ClassWeights)
			for class, dz := range z {
				residuals[class*rows+i] = float32(dz)
			}
		})

		kernels.Matmul(out, residuals, f.z, f.Classes, rows, f.width)
		out[len(w)] = float32(total)
		out[len(w)+1] = float32(rows)
		return out
	})
	if err != nil {
		return 0, nil, 0, err
	}

	n = sums[len(w)+1]
	for i := range sums {
		sums[i] /= n
	}
	return sums[len(w)], sums[:len(w)], n, nil
}

// solve minimizes the regularized loss on the examples outside a fold, starting from w.
func (f *fitter) solve(w []float64, c float64, fold int, tolerance float64) (converged bool, err error) {
	in := make([]float32, len(w))
	out := make([]float32, len(w))
	return optim.LBFGS{
		Func: func(w []float64) (float64, []float64, error) {
			loss, grad, n, err := f.lossGrad(w, fold)
			if err != nil {
				return 0, nil, err
			}
			linalg.AddScaled(grad, w, 1/c/n)
			return loss + linalg.Dot(w, w)/2/c/n, grad, nil
		},
		Precondition: func(v []float64) []float64 {
			for i, x := range v {
				in[i] = float32(x)
			}
			kernels.Matmul(out, in, f.inverse, f.Classes, f.width, f.width)
			result := make([]float64, len(v))
			for i, x := range out {
				result[i] = float64(x)
			}
			return result
		},
		Tolerance: tolerance,
		MaxCalls:  maxCalls,
	}.Minimize(w)
}

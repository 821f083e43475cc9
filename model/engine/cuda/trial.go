//go:build gpu && cgo

package cuda

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"math"
	"slices"
	"unsafe"

	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
)

var (
	errUnsuitable = errors.New("the algorithm is unsupported or not batch invariant")
	errInexact    = errors.New("an integer matmul returned a wrong result")
)

// trial tests plans for one shape on synthetic operands. It compares rows by their digests, which
// are computed on the GPU.
type trial struct {
	shape
	e       *planner
	rows    int // rows of the largest matmul
	memory  driver.Pointer
	w, x, y matrix // x and y have 8 extra columns
	digests driver.Pointer
}

func newTrial(e *planner, s shape, rows int) (*trial, error) {
	t := &trial{shape: s, e: e, rows: rows}
	// The weight has the same stride as a real one.
	t.w = matrix{rows: int32(s.cols), cols: int32(s.depth), ld: int32(s.depth), bf16: ofType[int32](e.executor, 0, 1)}

	if !s.transposed {
		t.w.rows = int32(s.depth)
		t.w.ld = int32(s.cols)
		t.w.cols = int32(s.cols)
	}

	t.x = dense(0, t.rows, s.depth+8)
	t.x.bf16 = t.w.bf16
	t.y = dense(0, t.rows, s.cols+8)
	if s.bf16 {
		t.y.bf16 = 1
	}

	size := 0
	place := func(n int) driver.Pointer {
		at := size
		size += (n + alignment - 1) &^ (alignment - 1)
		return driver.Pointer(at)
	}

	for _, m := range []*matrix{&t.w, &t.x, &t.y} {
		m.p = place(int(m.rows) * int(m.ld) * m.size())
	}

	t.digests = place(8 * rows)
	var err error
	t.memory, err = e.alloc(size)
	if err != nil {
		return nil, err
	}

	for _, p := range []*driver.Pointer{&t.w.p, &t.x.p, &t.y.p, &t.digests} {
		*p += t.memory
	}
	return t, nil
}

// operands returns views of n rows of x and y, at addresses that vary with n.
func (t *trial) operands(n int) (x, y matrix) {
	return t.x.sub(0, n, 8*(n%2), t.depth), t.y.sub(0, n, 8*(n%2), t.cols)
}

// perRow launches a kernel of kernels/trial.cu on the rows of m.
func perRow[A any](t *trial, kernel string, m matrix, args A) {
	launch(t.e.executor, kernel, driver.Grid{X: blocks(int(m.rows), rowsOfBlock)}, rowThreads, args)
}

type digestArgs struct {
	digests driver.Pointer
	m       matrix
}

// multiply runs a plan and returns the digest of each output row.
func (t *trial) multiply(m *matmulPlan, y, x matrix, accumulate bool) ([]uint64, error) {
	if err := t.e.run(m, y, x, t.w, accumulate); errors.Is(err, driver.ErrOutOfMemory) {
		return nil, err
	} else if err != nil {
		return nil, cmp.Or(t.e.dev.Synchronize(), errUnsuitable)
	}
	perRow(t, "digest_rows", y, digestArgs{t.digests, y})
	digests := make([]uint64, y.rows)
	return digests, t.e.dev.Download(unsafe.Pointer(&digests[0]), t.digests, 8*len(digests))
}

type trialOperandArgs struct {
	m                         matrix
	first, rows, cols, negate int32
	scale                     float32
	seed                      uint32
}

// randomWeight fills the weight so that the two halves of each sum cancel. Only rounding error
// remains, which reveals the summation order even in bfloat16.
func (t *trial) randomWeight() {
	w := trialOperandArgs{m: t.w, cols: int32(t.depth), negate: 1, scale: 1, seed: 1}
	if !t.transposed {
		w.rows = w.cols
		w.cols = 0
	}
	perRow(t, "trial_operand", t.w, w)
}

// multiplyRandom multiplies rows [first, first+n) of a fixed random matrix by the weight.
func (t *trial) multiplyRandom(m *matmulPlan, first, n int, accumulate bool) ([]uint64, error) {
	x, y := t.operands(n)
	perRow(t, "trial_operand", x, trialOperandArgs{m: x, first: int32(first), cols: x.cols, scale: 1, seed: 2})
	perRow(t, "trial_operand", y, trialOperandArgs{m: y, first: int32(first), scale: 1.0 / 4096, seed: 3})
	return t.multiply(m, y, x, accumulate)
}

// compare checks that m, on batches of the given sizes, reproduces the rows that reference computes
// for the full batch. It returns the digests of those rows.
func (t *trial) compare(reference, m *matmulPlan, accumulate bool, sizes ...int) ([]uint64, error) {
	want, err := t.multiplyRandom(reference, 0, t.rows, accumulate)
	if err != nil {
		return nil, err
	}

	for i, n := range sizes {
		first := (t.rows - n) * (i + 1) / len(sizes)
		got, err := t.multiplyRandom(m, first, n, accumulate)
		if err != nil || !slices.Equal(got, want[first:first+n]) {
			return nil, cmp.Or(err, errUnsuitable)
		}
	}

	return want, nil
}

// checkInvariant tests a plan for batch invariance and returns a digest of its results.
func (t *trial) checkInvariant(m *matmulPlan) (uint64, error) {
	return t.digest(m, []int{1, 2, 17, 65, 128, 200, smallRows, t.rows/2 + 1}, []int{1, 130})
}

// digest identifies how a plan rounds, without and with accumulation. Batches of the given sizes must
// reproduce those results.
func (t *trial) digest(m *matmulPlan, plainSizes, accumulatedSizes []int) (uint64, error) {
	t.randomWeight()
	plain, err := t.compare(m, m, false, plainSizes...)
	if err != nil {
		return 0, err
	}

	accumulated, err := t.compare(m, m, true, accumulatedSizes...)
	if err != nil {
		return 0, err
	}

	h := fnv.New64a()
	fmt.Fprint(h, t.shape, plain[:digestRows], accumulated[:digestRows])
	return h.Sum64(), nil
}

// checkEqual tests that m is bitwise identical to a verified plan, for rows rows and for all rows.
func (t *trial) checkEqual(verified, m *matmulPlan, rows int) error {
	t.randomWeight()
	_, err := t.compare(verified, m, false, min(rows, t.rows), t.rows)
	if err == nil {
		_, err = t.compare(verified, m, true, t.rows)
	}
	return err
}

// The integer operands are periodic, so the CPU computes only rowPeriod × colPeriod dot products to
// verify every element. The periods are prime so that they do not align with tiles.
const (
	rowPeriod, colPeriod = 13, 31
	wSeed, xSeed, ySeed  = 1, 2, 3
)

type trialIntegersArgs struct {
	m                    matrix
	rowPeriod, colPeriod int32
	seed                 uint32
}

// checkExact compares a plan with the CPU on small integers, whose sums are exact in any order. It
// covers the algorithms for both large and small batches.
func (t *trial) checkExact(m *matmulPlan) error {
	w := trialIntegersArgs{t.w, colPeriod, int32(t.depth), wSeed}
	if !t.transposed {
		w.rowPeriod, w.colPeriod = w.colPeriod, w.rowPeriod
	}

	perRow(t, "trial_integers", t.w, w)
	for _, accumulate := range []bool{false, true} {
		want := t.exactDigests(accumulate)
		for _, n := range []int{t.rows, 18} {
			x, y := t.operands(n)
			perRow(t, "trial_integers", x, trialIntegersArgs{x, rowPeriod, x.cols, xSeed})
			perRow(t, "trial_integers", y, trialIntegersArgs{y, rowPeriod, colPeriod, ySeed})
			got, err := t.multiply(m, y, x, accumulate)
			if err != nil {
				return err
			}

			for i, digest := range got {
				if digest != want[i%rowPeriod] {
					return errInexact
				}
			}
		}
	}

	return nil
}

// exactDigests computes the expected row digests of checkExact on the CPU.
func (s shape) exactDigests(accumulate bool) (digests [rowPeriod]uint64) {
	var sums [rowPeriod][colPeriod]float32
	for k := range s.depth {
		var w [colPeriod]float32
		for j := range w {
			w[j] = trialInteger(wSeed, k, j)
			if s.transposed {
				w[j] = trialInteger(wSeed, j, k)
			}
		}

		for i := range sums {
			x := trialInteger(xSeed, i, k)
			for j := range w {
				sums[i][j] += x * w[j]
			}
		}
	}

	for i := range sums {
		for j := range s.cols {
			y := sums[i][j%colPeriod]
			if accumulate {
				y += trialInteger(ySeed, i, j%colPeriod)
			}
			if s.bf16 {
				y = roundBF16(y)
			}
			digests[i] += mix64(uint64(j)<<32 | uint64(math.Float32bits(y)))
		}
	}

	return digests
}

// trialInteger returns an element that the trial_integers kernel generates.
func trialInteger(seed uint64, row, col int) float32 {
	return [...]float32{-2, -1, 1, 2}[mix64(seed<<56|uint64(row)<<28|uint64(col))>>62]
}

// mix64 is the SplitMix64 finalizer.
func mix64(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// roundBF16 rounds a finite x to bfloat16.
func roundBF16(x float32) float32 {
	u := math.Float32bits(x)
	return math.Float32frombits((u + 0x7fff + u>>16&1) &^ 0xffff)
}

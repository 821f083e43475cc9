//go:build gpu && cgo

package cuda

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"unsafe"

	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
)

// cuBLASLt chooses a kernel from the full matmul shape, so a row's result would depend on the batch
// size. The engine instead queries it once for typicalRows and pins the algorithm. Batch invariance
// is not documented, so it is tested on synthetic operands when a new weight shape is loaded.
const (
	typicalRows = 8192
	candidates  = 8

	// If an algorithm is invariant only for larger batches, small ones are padded to fewRows. If
	// none is invariant, every launch uses exactly fixedRows.
	fewRows   = 128
	fixedRows = 1024

	// Batches of up to smallRows rows use the algorithm for typicalSmallRows if it is bitwise
	// identical.
	smallRows        = 512
	typicalSmallRows = 128
)

// prepare selects the plans for a weight's matmuls.
func (e *Engine) prepare(l *linear) error {
	for _, transposed := range []bool{true, false} {
		for _, bf16 := range []bool{false, true} {
			if bf16 && !e.bf16 {
				continue
			}
			if _, err := e.planFor(shapeOf(l.w, transposed, bf16)); err != nil {
				return fmt.Errorf("linear: %w", err)
			}
		}
	}
	return nil
}

// planFor returns the cached plan for a shape, selecting it on first use.
func (e *Engine) planFor(s shape) (*matmulPlan, error) {
	if m, ok := e.plans[s]; ok {
		return m, nil
	}
	m, err := e.find(s)
	if err != nil {
		return nil, fmt.Errorf("test matmul algorithms for %d by %d columns: %w", s.depth, s.cols, err)
	}
	e.plans[s] = m
	return m, nil
}

func (e *Engine) find(s shape) (*matmulPlan, error) {
	own := &matmulPlan{shape: s, own: true}
	// Other sizes would break the 16-byte row alignment.
	if e.lt == nil || s.cols%8 != 0 || s.depth%8 != 0 {
		return own, nil
	}
	algorithms, err := e.algorithms(s, typicalRows)
	if err != nil {
		return nil, err
	}
	var unlimitedRows, limitedRows []*matmulPlan
	for _, a := range algorithms {
		unlimitedRows = append(unlimitedRows,
			&matmulPlan{shape: s, algorithm: a, least: 1, most: unlimited},
			&matmulPlan{shape: s, algorithm: a, least: fewRows, most: unlimited})
		limitedRows = append(limitedRows, &matmulPlan{shape: s, algorithm: a, least: fixedRows, most: fixedRows})
	}
	m, err := e.firstInvariant(s, unlimitedRows, 256)
	if err != nil {
		return nil, err
	}
	if m != nil {
		return e.withSmall(m)
	}
	if m, err = e.firstInvariant(s, limitedRows, 2*fixedRows); m == nil && err == nil {
		m = own
	}
	return m, err
}

// algorithms returns cuBLASLt's candidates for a shape and row count.
func (e *Engine) algorithms(s shape, rows int) ([]driver.LtAlgorithm, error) {
	ld := s.cols
	if s.transposed {
		ld = s.depth
	}
	found, err := e.lt.Algorithms(driver.LtMatmul{
		Rows:       rows,
		Cols:       s.cols,
		Depth:      s.depth,
		YLd:        s.cols,
		XLd:        s.depth,
		WLd:        ld,
		Transposed: s.transposed,
		BF16:       e.bf16,
		YBF16:      s.bf16,
	})
	return found[:min(len(found), candidates)], err
}

// withSmall adds a small-batch algorithm to the plan if a bitwise identical one exists.
func (e *Engine) withSmall(m *matmulPlan) (*matmulPlan, error) {
	algorithms, err := e.algorithms(m.shape, typicalSmallRows)
	if err != nil {
		return nil, err
	}
	var plans []*matmulPlan
	for _, a := range algorithms {
		if a == m.algorithm { // the next ones are expected to be slower
			break
		}
		with := *m
		with.small, with.smallRows = a, smallRows
		plans = append(plans, &with)
	}
	if len(plans) == 0 {
		return m, nil
	}
	// Test with enough rows to exercise both algorithms.
	with, err := e.firstInvariant(m.shape, plans, 2*smallRows)
	if with == nil && err == nil {
		with = m
	}
	return with, err
}

// firstInvariant returns the first plan that is batch invariant in a trial with at least the given
// row count, or nil.
func (e *Engine) firstInvariant(s shape, plans []*matmulPlan, rows int) (*matmulPlan, error) {
	t, err := e.newTrial(s, rows)
	if err != nil {
		return nil, err
	}
	defer e.free(t.memory)
	for _, m := range plans {
		if ok, err := t.invariant(m); ok || err != nil {
			return m, err
		}
	}
	return nil, nil
}

// trial tests plans for batch invariance on synthetic operands.
type trial struct {
	e       *Engine
	rows    int // rows of the largest matmul
	parts   []trialPart
	memory  driver.Pointer
	w, x, y matrix // x and y have 8 extra columns
	digests driver.Pointer
	results []uint64
}

// trialPart is a matmul over a subset of the rows. The first part in each accumulation mode covers
// all rows and is the reference.
type trialPart struct {
	first, rows int
	accumulate  bool
}

func (e *Engine) newTrial(s shape, rows int) (*trial, error) {
	// Use more than two waves of 128×128 tiles, to expose special handling of a partial last wave.
	waves := 128 * blocks(5*e.info.Multiprocessors/2, blocks(s.cols, 128))
	t := &trial{e: e, rows: max(min(waves, 4096), rows)}
	t.parts = []trialPart{{rows: t.rows}}
	for i, n := range []int{1, 2, 17, 65, 128, 200, min(smallRows, t.rows-1), t.rows/2 + 1} {
		t.parts = append(t.parts, trialPart{first: (t.rows - n) * (i + 1) / 9, rows: n})
	}
	t.parts = append(t.parts, trialPart{rows: t.rows, accumulate: true},
		trialPart{first: 3, rows: 1, accumulate: true}, trialPart{first: 31, rows: 130, accumulate: true})
	results := 0
	for _, p := range t.parts {
		results += p.rows
	}
	t.results = make([]uint64, results)

	// The weight has the same stride as a real one.
	t.w = matrix{rows: int32(s.cols), cols: int32(s.depth), ld: int32(s.depth), bf16: ofType[int32](e, 0, 1)}
	if !s.transposed {
		t.w.rows, t.w.cols, t.w.ld = int32(s.depth), int32(s.cols), int32(s.cols)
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
	t.digests = place(8 * results)
	var err error
	if t.memory, err = e.alloc(size); err != nil {
		return nil, err
	}
	for _, p := range []*driver.Pointer{&t.w.p, &t.x.p, &t.y.p, &t.digests} {
		*p += t.memory
	}
	// The two halves of each sum cancel, leaving only rounding error, which reveals the summation
	// order even in bfloat16.
	w := trialOperandArgs{m: t.w, cols: int32(s.depth), negate: 1, scale: 1, seed: 1}
	if !s.transposed {
		w.rows, w.cols = w.cols, 0
	}
	t.make(w)
	return t, nil
}

// invariant reports whether each row is bitwise identical in all parts, and sets the plan's digest.
func (t *trial) invariant(m *matmulPlan) (bool, error) {
	at := 0
	for i, p := range t.parts {
		// Vary the operand addresses between parts.
		x := t.x.sub(0, p.rows, 8*(i%2), m.depth)
		y := t.y.sub(0, p.rows, 8*(i%2), m.cols)
		t.make(trialOperandArgs{m: x, first: int32(p.first), cols: int32(m.depth), scale: 1, seed: 2})
		t.make(trialOperandArgs{m: y, first: int32(p.first), scale: 1.0 / 4096, seed: 3})
		err := t.e.run(m, y, x, t.w, p.accumulate)
		if errors.Is(err, driver.ErrOutOfMemory) {
			return false, err
		}
		if err != nil { // The algorithm does not support this row count.
			return false, t.e.dev.Synchronize()
		}
		launch(t.e, "digest_rows", driver.Grid{X: blocks(p.rows, 4)}, 128,
			digestArgs{t.digests + driver.Pointer(8*at), y})
		at += p.rows
	}
	if err := t.e.dev.Download(unsafe.Pointer(&t.results[0]), t.digests, 8*len(t.results)); err != nil {
		return false, err
	}
	var all []uint64 // row digests of the reference part
	at = 0
	for _, p := range t.parts {
		got := t.results[at : at+p.rows]
		if p.rows == t.rows {
			all = got
		}
		if !slices.Equal(got, all[p.first:p.first+p.rows]) {
			return false, nil
		}
		at += p.rows
	}
	h := fnv.New64a()
	fmt.Fprint(h, m.shape, m.algorithm, m.least, m.most, m.small, m.smallRows)
	binary.Write(h, binary.LittleEndian, t.results)
	m.digest = h.Sum64()
	return true, nil
}

type trialOperandArgs struct {
	m                         matrix
	first, rows, cols, negate int32
	scale                     float32
	seed                      uint32
}

func (t *trial) make(a trialOperandArgs) {
	launch(t.e, "trial_operand", driver.Grid{X: blocks(int(a.m.rows), 4)}, 128, a)
}

type digestArgs struct {
	digests driver.Pointer
	m       matrix
}

// matmulNumerics returns "native", or the cuBLASLt version with a digest of all plans.
func (e *Engine) matmulNumerics() string {
	if e.lt == nil {
		return "native"
	}
	var sum uint64 // A sum is independent of the loading order.
	for _, m := range e.plans {
		sum += m.digest
	}
	return fmt.Sprintf("cublasLt %s/%016x", e.lt.Version(), sum)
}

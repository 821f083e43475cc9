//go:build gpu && cgo

package cuda

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
)

const (
	// typicalRows is the row count for which cuBLASLt is asked to rank its algorithms.
	typicalRows = 8192
	// candidates is the number of those algorithms that are tried.
	candidates = 8

	// If an algorithm is invariant only for larger batches, small ones are padded to fewRows. If
	// none is invariant, every launch uses exactly fixedRows.
	fewRows   = 128
	fixedRows = 1024

	// Batches of up to smallRows rows use the algorithm for typicalSmallRows if it is bitwise
	// identical.
	smallRows        = 512
	typicalSmallRows = 128

	// trialRows is the size of a cuBLASLt plan's first trial.
	trialRows = smallRows + 1
	// digestRows is the number of rows whose results identify the numerics class, and the size of a
	// native plan's trial. An odd count leaves a partial tile.
	digestRows = 65

	// maxLaunchElems limits the operands of extended plans. It bounds the memory of trials and avoids
	// 32-bit index overflows in cuBLASLt.
	maxLaunchElems = 1 << 28
)

// planner selects, verifies and runs a matmulPlan for each weight shape.
//
// cuBLASLt chooses a kernel from the full matmul shape, so a row's result would depend on the batch
// size. The planner instead queries it once for typicalRows and pins the algorithm. Batch
// invariance is not documented, so it is tested on synthetic operands.
type planner struct {
	*executor
	lt     *driver.Lt // nil if only native matmuls are used
	logger *slog.Logger
	plans  map[shape]*matmulPlan
	frozen bool // see Engine.FreezeNumerics
	warned bool // an incorrect algorithm has been logged

	paddings []int // paddings lists the values of minRows that have been logged.

	// shapes counts the shapes of the model's own weights, and fallbacks those for which cuBLASLt is
	// loaded but has no plan.
	shapes, fallbacks int
	temporary         bool // fallbacks are not logged, because only a self-test has them
}

// prepare selects the plans for a weight's matmuls.
func (e *planner) prepare(w matrix) error {
	for _, transposed := range []bool{true, false} {
		for _, bf16 := range []bool{false, e.bf16} {
			if _, err := e.planFor(shapeOf(w, transposed, bf16)); err != nil {
				return err
			}
		}
	}
	return nil
}

// matmul computes y = x·wᵀ, or x·w if w is not transposed, using the plan for its shape.
func (e *planner) matmul(y, x, w matrix, transposed, accumulate bool) {
	if y.rows == 0 || e.dev.Err() != nil { // A trial would consume the deferred error.
		return
	}

	m, err := e.planFor(shapeOf(w, transposed, y.bf16 == 1))
	if err == nil && m.extensible && int(y.rows) > m.maxRows {
		err = e.extend(m, int(y.rows))
	}
	if err == nil {
		err = e.run(m, y, x, w, accumulate)
	}
	if err != nil {
		e.dev.Fail(err)
	}
}

// planFor returns the cached plan for a shape, selecting it on first use.
func (e *planner) planFor(s shape) (*matmulPlan, error) {
	if m, ok := e.plans[s]; ok {
		return m, nil
	}

	m, err := e.libraryPlan(s)
	if m == nil && err == nil {
		m, err = e.nativePlan(s)
	}
	if err != nil {
		return nil, fmt.Errorf("test %v: %w", s, err)
	}

	e.plans[s] = m
	if e.lt != nil && !e.frozen {
		e.countShape(m)
	}
	return m, nil
}

// countShape counts a new plan. It warns about the first that does not use cuBLASLt, and the first
// with each kind of padding.
func (e *planner) countShape(m *matmulPlan) {
	e.shapes++
	if m.minRows > 1 && !e.temporary && !slices.Contains(e.paddings, m.minRows) {
		e.paddings = append(e.paddings, m.minRows)
		e.logger.Warn("padding small matmuls for some weights", "op", m.shape.String(), "rows", m.minRows,
			"reason", "cuBLASLt has no algorithm that is batch invariant for fewer rows; try another version")
	}
	if !m.native {
		return
	}

	e.fallbacks++
	if e.fallbacks == 1 && !e.temporary {
		reason := "cuBLASLt has no correct, batch-invariant algorithm; try another version"
		if !m.alignedRows() {
			reason = "cuBLASLt needs dimensions that are multiples of 8"
		}
		e.logger.Warn("using slower native matmuls for some weights", "op", m.shape.String(), "reason", reason)
	}
}

// nativePlan verifies the native kernels, which are batch invariant by construction.
func (e *planner) nativePlan(s shape) (*matmulPlan, error) {
	t, err := newTrial(e, s, digestRows)
	if err != nil {
		return nil, err
	}
	defer e.free(t.memory)

	// Test large tiles too, although so few rows would not normally use them. They are chosen when
	// they occupy all multiprocessors, so pretend that there is only one.
	defer func(n int) { e.info.Multiprocessors = n }(e.info.Multiprocessors)
	e.info.Multiprocessors = 1
	m := &matmulPlan{shape: s, native: true}
	if !e.frozen && !e.temporary {
		m.digest, err = t.digest(m, nil, nil)
	}
	if err != nil {
		return nil, err
	}
	return m, t.checkExact(m)
}

// libraryPlan returns the best verified cuBLASLt plan, or nil if there is none.
func (e *planner) libraryPlan(s shape) (*matmulPlan, error) {
	if e.lt == nil || e.frozen || !s.alignedRows() {
		return nil, nil
	}

	algorithms, err := e.algorithms(s, typicalRows)
	if err != nil {
		return nil, err
	}

	// Prefer plans that take any number of rows, first without padding, to those with a fixed number.
	var variable, fixed []*matmulPlan
	for _, a := range algorithms {
		variable = append(variable,
			&matmulPlan{shape: s, algorithm: a, minRows: 1, maxRows: trialRows, extensible: true},
			&matmulPlan{shape: s, algorithm: a, minRows: fewRows, maxRows: trialRows, extensible: true})
		fixed = append(fixed, &matmulPlan{shape: s, algorithm: a, minRows: fixedRows, maxRows: fixedRows})
	}

	m, err := e.firstVerified(variable, trialRows)
	if err != nil {
		return nil, err
	}
	if m != nil {
		return e.withSmall(m)
	}

	return e.firstVerified(fixed, 2*fixedRows)
}

// algorithms returns cuBLASLt's candidates for a shape and row count.
func (e *planner) algorithms(s shape, rows int) ([]driver.LtAlgorithm, error) {
	ld := s.cols // The leading dimension of the weight is the distance between its rows.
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
func (e *planner) withSmall(m *matmulPlan) (*matmulPlan, error) {
	algorithms, err := e.algorithms(m.shape, typicalSmallRows)
	if err != nil {
		return nil, err
	}

	var plans []*matmulPlan
	for _, a := range algorithms {
		if a == m.algorithm { // The remaining ones are expected to be slower.
			break
		}
		with := *m
		with.small = a
		with.smallRows = smallRows
		plans = append(plans, &with)
	}

	with, err := e.firstVerified(plans, trialRows)
	return cmp.Or(with, m), err
}

// firstVerified returns the first plan that passes a trial with the given row count, or nil.
func (e *planner) firstVerified(plans []*matmulPlan, rows int) (*matmulPlan, error) {
	if len(plans) == 0 {
		return nil, nil
	}

	t, err := newTrial(e, plans[0].shape, rows)
	if err != nil {
		return nil, err
	}
	defer e.free(t.memory)

	for _, m := range plans {
		m.digest, err = t.checkInvariant(m)
		if err == nil {
			err = t.checkExact(m)
		}
		if !errors.Is(err, errUnsuitable) && !errors.Is(err, errInexact) {
			return m, err // The plan has passed, or the device has failed.
		}

		if errors.Is(err, errInexact) && !e.warned {
			e.warned = true
			e.logger.Warn("a cuBLASLt algorithm returned wrong results; using only verified ones",
				"op", m.shape.String(), "version", e.lt.Version())
		}
	}

	return nil, nil
}

// extend raises m.maxRows to cover rows if such a launch is bitwise identical to several verified
// ones. Otherwise batches continue to be split, so the outcome affects only speed.
func (e *planner) extend(m *matmulPlan, rows int) error {
	larger := *m
	limit := maxLaunchElems / max(m.cols, m.depth)

	// An odd count leaves a partial tile. The headroom avoids a trial for each new batch size.
	larger.maxRows = min(rows+rows/4, limit) | 1
	if larger.maxRows <= m.maxRows {
		return nil
	}

	t, err := newTrial(e, m.shape, larger.maxRows)
	if err == nil {
		err = t.checkEqual(m, &larger, rows)
		e.free(t.memory)
	}

	switch {
	case err == nil:
		*m = larger
	case errors.Is(err, errUnsuitable):
		m.extensible = false
		e.logger.Info("splitting large matmuls", "op", m.shape.String(), "rows", m.maxRows, "reason", err)
	case !errors.Is(err, driver.ErrOutOfMemory): // Without memory for a trial, split this batch.
		return err
	}

	return nil
}

// digest identifies the results of all plans.
func (e *planner) digest() (sum uint64) {
	for _, m := range e.plans {
		sum += m.digest // A sum is independent of the loading order.
	}
	return sum
}

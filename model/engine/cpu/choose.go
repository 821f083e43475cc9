//go:build cgo && unix && (amd64 || arm64)

package cpu

// #include "kernels.h"
//
// static void dpt_choose(const dpt_kernels *k, void *out, float *x, long n, const int32_t *words, long i) {
//	k->choose(out, x, n, words, i);
// }
import "C"

import (
	"slices"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
	"github.com/dptune/dpt/model/engine/internal/choices"
)

// chooseTask handles one row of logits per part.
type chooseTask struct {
	e       *executor
	logits  *tensor
	words   []int32
	results []choices.Candidate
}

// Choose implements engine.Engine.
func (e *rowOps) Choose(dst []engine.Candidate, logits engine.Tensor, rows []engine.Choice) error {
	check.Choose(dst, logits, rows)
	checkWide(logits)

	t := &e.choice
	t.e = e.executor
	t.logits = mat(logits)
	t.words = choices.Pack(t.words, rows, logits.Cols())
	t.results = slices.Grow(t.results[:0], len(dst))[:len(dst)]
	e.run(len(rows), 16*len(rows)*logits.Cols(), t)
	choices.Unpack(dst, t.results)
	return nil
}

func (t *chooseTask) Do(row, _ int) {
	C.dpt_choose(t.e.kernels, unsafe.Pointer(&t.results[0]), (*C.float)(t.logits.at(row, 0)), C.long(t.logits.cols),
		(*C.int32_t)(&t.words[0]), C.long(row))
}

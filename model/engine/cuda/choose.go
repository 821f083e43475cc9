//go:build gpu && cgo

package cuda

import (
	"slices"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
	"github.com/dptune/dpt/model/engine/internal/choices"
)

const maxChooseThreads = 1024

type chooseArgs struct {
	logits     matrix
	words, out driver.Pointer
}

// Choose implements engine.Engine, with one launch and one download.
func (e *rowOps) Choose(dst []engine.Candidate, logits engine.Tensor, rows []engine.Choice) error {
	check.Choose(dst, logits, rows)
	x := mat(logits)
	if x.bf16 != 0 {
		panic("cuda: Choose: got narrow logits, want wide ones")
	}
	if len(rows) == 0 {
		return e.dev.Synchronize()
	}

	e.choices = choices.Pack(e.choices, rows, logits.Cols())
	e.candidates = slices.Grow(e.candidates[:0], len(dst))[:len(dst)]
	outBytes := len(dst) * int(unsafe.Sizeof(choices.Candidate{}))
	out := e.temporary(outBytes + 4*len(e.choices))
	words := out + driver.Pointer(outBytes)

	e.dev.Upload(words, unsafe.Pointer(&e.choices[0]), 4*len(e.choices))
	threads := min(heldThreads(logits.Cols()), maxChooseThreads)
	launch(e.executor, "choose", driver.Grid{X: len(rows)}, threads, chooseArgs{x, words, out})
	if err := e.dev.Download(unsafe.Pointer(&e.candidates[0]), out, outBytes); err != nil {
		return err
	}
	choices.Unpack(dst, e.candidates)
	return nil
}

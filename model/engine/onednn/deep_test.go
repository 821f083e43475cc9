//go:build onednn && cgo

package onednn

import (
	"testing"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/internal/enginetest"
)

// TestDeep tries the matmuls that users get in float32, and the kernels' own in bfloat16: the
// library adds up bfloat16 in its own way.
func TestDeep(t *testing.T) {
	deep := func(opt Options) func(t *testing.T) {
		return func(t *testing.T) {
			enginetest.Deep(t, func(threads int) engine.Engine {
				opt.Threads = threads
				return mustOpen(t, opt)
			})
		}
	}
	t.Run("f32", deep(Options{}))
	eachOwn(t, func(t *testing.T, opt Options) { deep(opt)(t) })
}

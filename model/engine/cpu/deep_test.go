//go:build cgo && unix && (amd64 || arm64)

package cpu

import (
	"testing"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/internal/enginetest"
)

// TestDeep covers the default float32 matmul and the native bfloat16 one. oneDNN's bfloat16
// summation order is not under the engine's control.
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
	eachNative(t, func(t *testing.T, opt Options) { deep(opt)(t) })
}

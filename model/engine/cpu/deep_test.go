//go:build cgo && unix && (amd64 || arm64)

package cpu

import (
	"testing"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/internal/enginetest"
)

func TestDeep(t *testing.T) {
	eachMode(t, func(t *testing.T, opt Options) {
		enginetest.Deep(t, func(threads int) engine.Engine {
			opt.Threads = threads
			return open(opt)
		})
	})
}

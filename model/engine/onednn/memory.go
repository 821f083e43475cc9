//go:build onednn && cgo

package onednn

// #include "memory.h"
import "C"

import "unsafe"

// alloc allocates n bytes until free or Close. It returns nil if memory is exhausted.
func (e *Engine) alloc(n int) unsafe.Pointer {
	n = max(n, 1)
	p := C.dpt_alloc(C.size_t(n))
	if p != nil {
		e.memory[p] = n
	}
	return p
}

// Memory reports the engine's allocations outside the Go heap.
func (e *Engine) Memory() (blocks, bytes int) {
	for _, n := range e.memory {
		bytes += n
	}
	blocks = len(e.memory)
	for _, s := range append(e.scratch[:len(e.scratch):len(e.scratch)], e.transposeBuf) {
		if s.size > 0 {
			blocks, bytes = blocks+1, bytes+s.size
		}
	}
	return blocks, bytes
}

func (e *Engine) free(p unsafe.Pointer) {
	C.dpt_free(p, C.size_t(e.memory[p]))
	delete(e.memory, p)
}

// slabBytes is the slab size of hold. Sharing slabs avoids wasting half a huge page per weight.
const slabBytes = 1 << 25

// hold returns n bytes, 64-byte aligned, that stay until Close, or nil if there is no memory.
func (e *Engine) hold(n int) unsafe.Pointer {
	n = align(max(n, 1))
	if n > slabBytes/2 {
		return e.alloc(n)
	}
	if n > e.slab.size {
		p := e.alloc(slabBytes)
		if p == nil {
			return nil
		}
		e.slab = chunk{p, slabBytes}
	}
	p := e.slab.p
	e.slab = chunk{unsafe.Add(p, n), e.slab.size - n}
	return p
}

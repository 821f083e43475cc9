//go:build cgo && unix && (amd64 || arm64)

package cpu

// #include "memory.h"
import "C"

import (
	"fmt"
	"unsafe"
)

// allocator owns an engine's memory outside the Go heap.
type allocator struct {
	blocks map[unsafe.Pointer]int // bytes of each block
	slab   chunk                  // unused remainder of the current slab
}

// alloc allocates n bytes until free or freeAll. It returns nil if memory is exhausted.
func (a *allocator) alloc(n int) unsafe.Pointer {
	n = max(n, 1)
	p := C.dpt_alloc(C.size_t(n))
	if p != nil {
		a.blocks[p] = n
	}
	return p
}

func (a *allocator) usage() (blocks, bytes int) {
	for _, n := range a.blocks {
		bytes += n
	}
	return len(a.blocks), bytes
}

func (a *allocator) freeAll() {
	for p := range a.blocks {
		a.free(p)
	}
}

func (a *allocator) free(p unsafe.Pointer) {
	C.dpt_free(p, C.size_t(a.blocks[p]))
	delete(a.blocks, p)
}

// slabBytes is the slab size of hold. Sharing slabs avoids wasting half a huge page per weight.
const slabBytes = 1 << 25

// hold returns n bytes, 64-byte aligned, that stay until freeAll, or nil if there is no memory.
func (a *allocator) hold(n int) unsafe.Pointer {
	n = align(max(n, 1))
	if n > slabBytes/2 {
		return a.alloc(n)
	}

	if n > a.slab.size {
		p := a.alloc(slabBytes)
		if p == nil {
			return nil
		}
		a.slab = chunk{p, slabBytes}
	}

	p := a.slab.p
	a.slab = chunk{unsafe.Add(p, n), a.slab.size - n}
	return p
}

// keep copies w.
func (a *allocator) keep(w []float32) (unsafe.Pointer, error) {
	p := a.hold(4 * len(w))
	if p == nil {
		return nil, fmt.Errorf("no memory for %d elements", len(w))
	}
	copy(unsafe.Slice((*float32)(p), len(w)), w)
	return p, nil
}

type chunk struct {
	p    unsafe.Pointer
	size int
}

func (a *allocator) newChunk(size int) chunk {
	c := chunk{a.alloc(size), size}
	if c.p == nil {
		panic(fmt.Sprintf("cpu: out of memory allocating %d bytes for tensors", size))
	}
	return c
}

// grow replaces c, without preserving its contents, if it has fewer than n bytes.
func (a *allocator) grow(c *chunk, n int) {
	if c.size < n {
		a.free(c.p)
		*c = a.newChunk(n + n/4)
	}
}

func align(n int) int { return (n + alignment - 1) &^ (alignment - 1) }

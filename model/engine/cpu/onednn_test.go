//go:build onednn && cgo && unix && (amd64 || arm64)

package cpu

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
)

func init() { backends["onednn"] = newOneDNN }

// reordered is w packed for p by the library: element (i, j) is w[i*rs + j*cs].
func reordered(t *testing.T, e *oneDNN, p *matmul, w []float32, rs, cs int) []byte {
	t.Helper()
	m := e.memory.alloc(p.size())
	if err := e.reorder(must(e.packedAt(p, m)), p, 0, w, rs, cs); err != nil {
		t.Fatal(err)
	}
	return unsafe.Slice((*byte)(m), p.size())
}

// TestPacking compares native packing and transposition with oneDNN's reorder.
func TestPacking(t *testing.T) {
	eachMode(t, "onednn", func(t *testing.T, opt Options) {
		opt.Threads = 2
		for _, s := range [][2]int{
			{1, 1}, {16, 16}, {64, 96}, {128, 64}, {192, 256}, {70, 130}, {33, 200}, {400, 17}, {64, 1000},
		} {
			t.Run(fmt.Sprint(s), func(t *testing.T) {
				out, in := s[0], s[1]
				owner := mustOpen(t, opt)
				defer owner.Close()
				e := owner.backend.(*oneDNN)
				w := normal(rand.New(rand.NewPCG(3, 4)), out*in)
				l := must(e.pack(w, out, in))
				forward := must(e.partMatmul(l.forward[0], 0, f32))
				if forward.layout == nil {
					t.Skip("oneDNN's layout is opaque")
				}
				want := reordered(t, e, forward, w, 1, in)
				got := unsafe.Slice((*byte)(l.forward[0].memories[0]), len(want))
				if !bytes.Equal(got, want) {
					t.Error("packed weights differ from the library's")
				}
				transposeBuf := l.backward[0]
				if transposeBuf.source == nil {
					t.Fatal("the weight is packed twice, though its layout is known")
				}
				for i := range transposeBuf.count() {
					pr := must(e.partMatmul(transposeBuf, i, f32))
					first, _ := transposeBuf.cols(i)
					want := reordered(t, e, pr, w[first:], in, 1)
					m := e.memory.alloc(len(want))
					got := unsafe.Slice((*byte)(m), len(want))
					for j := range got {
						got[j] = 0xff
					}
					e.transposeInto(m, transposeBuf, i, pr)
					if !bytes.Equal(got, want) {
						t.Errorf("panel %d differs from the library's", i)
					}
				}
			})
		}
	})
}

// TestBlockSizes checks that all block sizes are bitwise identical.
func TestBlockSizes(t *testing.T) {
	for _, b := range []bool{false, true} {
		e := mustOpen(t, Options{Threads: 2, BF16: b, backend: newOneDNN})
		lib := e.backend.(*oneDNN)
		r := rand.New(rand.NewPCG(1, 2))
		for _, s := range []struct{ rows, in, out int }{
			{75, 768, 768}, {1100, 96, 64}, {1, 64, 640}, {39, 3072, 96}, {5, 100, 33},
		} {
			w := must(e.NewLinear(engine.LinearSpec{In: s.in, Weights: [][]float32{normal(r, s.in*s.out)}}))
			ws := e.NewWorkspace()
			for _, p := range []engine.Precision{engine.Wide, engine.Narrow} {
				x, y := ws.Tensor(engine.Narrow, s.rows, s.in), ws.Tensor(p, s.rows, s.out)
				e.Upload(x, normal(r, s.rows*s.in))
				run := func() []float64 {
					e.LinearForward(y, x, w)
					out := make([]float64, s.rows*s.out)
					if err := e.Download(out, y); err != nil {
						t.Fatal(err)
					}
					return out
				}
				small := run()
				dst := y.(*tensor).dt
				if lib.operand == f32 {
					dst = f32
				}
				matmul := lib.matmuls[matmulKey{s.in, s.out, lib.operand, dst}]
				keep := matmul.gemms
				matmul.gemms = [len(blockRows)]*cGEMM{base: keep[base]}
				if !slices.Equal(small, run()) {
					t.Errorf("%s: %d rows of %d×%d: results differ from those of the base block size",
						e.dtype(), s.rows, s.out, s.in)
				}
				matmul.gemms = keep
			}
		}
		e.Close()
	}
}

// TestNoiseRounds checks that the probe's operands reveal the summation order.
func TestNoiseRounds(t *testing.T) {
	for _, depth := range []int{64, 100, 768} {
		r := noise(1)
		terms := make([]float32, depth)
		for i := range terms {
			terms[i] = r.next() * r.next()
		}
		var there, back float32
		for i := range terms {
			there += terms[i]
			back += terms[depth-1-i]
		}
		if there == back {
			t.Errorf("%d terms summed in either order give %v, want different bits", depth, there)
		}
	}
}

// Native and oneDNN matmuls must have different Numerics.
func TestNativeNumerics(t *testing.T) {
	eachNative(t, func(t *testing.T, opt Options) {
		weights := [][]float32{normal(rand.New(rand.NewPCG(1, 2)), 96*64)}
		var seen []string
		for _, opt.backend = range backends {
			e := mustOpen(t, opt)
			must(e.NewLinear(engine.LinearSpec{In: 96, Weights: weights}))
			seen = append(seen, e.Numerics())
			e.Close()
		}
		if seen[0] == seen[1] {
			t.Errorf("both are %q", seen[0])
		}
	})
}

//go:build cgo && unix && (amd64 || arm64)

package cpu

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"strings"
	"unsafe"

	"github.com/dptune/dpt/model/engine"
)

// knownAnswer is a computation on fixed float32 operands, with the CRC-32 of its results. Shapes
// are odd, so that they exercise both whole and partial vectors.
type knownAnswer struct {
	op             string
	fused, unfused uint32 // with and without fused multiply-add
	run            func(f *fixture) error
}

// classAnswers is the number of knownAnswers whose digests name the numerics class. The others
// cover ops that were added later, which left the results of existing models unchanged. If one of
// those changes, raise classAnswers to include it.
const classAnswers = 6

var knownAnswers = []knownAnswer{
	{"matmul", 0xa8f45202, 0xfa5585b3, func(f *fixture) error { return f.matmul(0) }},
	{"sparse matmul", 0x42f76bf4, 0x42aa99dc, func(f *fixture) error { return f.matmul(-1.8) }},
	{"attention", 0x12e99abb, 0xdd07eced, (*fixture).attention},
	{"norm", 0x65ccc289, 0xf8d7e0cc, (*fixture).norm},
	{"gated activations", 0xe8d893ac, 0x9bb80d44, (*fixture).activations},
	{"cross-entropy", 0x5046f428, 0xa596b497, (*fixture).crossEntropy},
	{"layer norm and GELU", 0x50ea13fd, 0x7357ec59, (*fixture).layerNorm},
}

func (a knownAnswer) want(fused bool) uint32 {
	if fused {
		return a.fused
	}
	return a.unfused
}

// compute returns the digest of all tensors after the computation.
func (a knownAnswer) compute(e *Engine) (uint32, error) {
	f := &fixture{e: e, ws: e.NewWorkspace()}
	err := a.run(f)
	h := crc32.NewIEEE()
	for _, t := range f.tensors {
		h.Write(unsafe.Slice((*byte)(t.p), t.rows*t.cols*t.dt.size()))
	}
	return h.Sum32(), err
}

func answersDigest(fused bool) (digest uint32) {
	for _, a := range knownAnswers[:classAnswers] {
		digest ^= a.want(fused)
	}
	return digest
}

// selfTest detects miscompiled kernels and faulty hardware. Bfloat16 rounding depends on the
// platform, so the configured backend is checked with exact integers.
func selfTest(opt Options) error {
	run := func(opt Options, check func(*Engine) error) error {
		opt.Threads = 1
		e := open(opt)
		defer e.Close()
		if err := check(e); err != nil {
			return fmt.Errorf("self-test of the %s kernels failed: %w; "+
				"rebuild without custom floating-point compiler flags, or check the hardware", e.kernelsName(), err)
		}
		return nil
	}
	return cmp.Or(run(Options{kernels: opt.table()}, checkKnownAnswers), run(opt, checkIntegerMatmul))
}

func checkKnownAnswers(e *Engine) error {
	var wrong []string
	for _, a := range knownAnswers {
		got, err := a.compute(e)
		if err != nil {
			return fmt.Errorf("%s: %w", a.op, err)
		}
		if want := a.want(e.fused()); got != want {
			wrong = append(wrong, fmt.Sprintf("%s: got digest %#08x, want %#08x", a.op, got, want))
		}
	}

	if wrong != nil {
		return errors.New(strings.Join(wrong, "; "))
	}
	return nil
}

// checkIntegerMatmul computes x + x·x for a square matrix of small integers.
func checkIntegerMatmul(e *Engine) error {
	const n = 35
	values := make([]float32, n*n)
	got := make([]float32, n*n)
	for i := range values {
		values[i] = float32(i*i%13 - 6)
	}

	w, err := e.NewLinear(engine.LinearSpec{In: n, Weights: [][]float32{values}})
	if err != nil {
		return err
	}

	ws := e.NewWorkspace()
	x := ws.Tensor(engine.Narrow, n, n)
	y := ws.Tensor(engine.Wide, n, n)
	e.Upload(x, values)
	e.Upload(y, values)
	e.LinearBackward(y, x, w, true)
	if err := e.DownloadFloat32(got, y); err != nil {
		return err
	}

	for i, want := range values {
		for k := range n {
			want += float32(values[i/n*n+k] * values[k*n+i%n])
		}
		if got[i] != want {
			return fmt.Errorf("integer matmul: element %d is %v, want %v", i, got[i], want)
		}
	}

	return nil
}

// fixture creates reproducible operands and records all tensors.
type fixture struct {
	e       *Engine
	ws      engine.Workspace
	random  rand.PCG
	tensors []*tensor
}

// values returns n values in [center-2, center+2).
func (f *fixture) values(n int, center float32) []float32 {
	x := make([]float32, n)
	for i := range x {
		x[i] = center + float32(float32(int32(f.random.Uint64()))/(1<<30))
	}
	return x
}

func (f *fixture) tensor(p engine.Precision, rows, cols int) engine.Tensor {
	t := f.ws.Tensor(p, rows, cols)
	f.e.Upload(t, f.values(rows*cols, 0))
	f.tensors = append(f.tensors, mat(t))
	return t
}

func (f *fixture) wide(rows, cols int) engine.Tensor   { return f.tensor(engine.Wide, rows, cols) }
func (f *fixture) narrow(rows, cols int) engine.Tensor { return f.tensor(engine.Narrow, rows, cols) }

// matmul runs a ReLU and a linear layer. The mean of the input determines its sparsity.
func (f *fixture) matmul(mean float32) error {
	const n, in, out = 7, 651, 67
	w, err := f.e.NewLinear(engine.LinearSpec{In: in, Weights: [][]float32{f.values(in*out, 0)}})
	if err != nil {
		return err
	}

	x := f.narrow(n, in)
	y := f.wide(n, out)
	dx := f.narrow(n, in)
	positive := f.ws.Mask(n, in)
	f.e.Upload(x, f.values(n*in, mean))
	f.e.ReLUForward(x, x, positive)
	f.e.LinearForward(y, x, w)
	engine.LinearReLUBackward(f.e, dx, y, w, positive)
	f.e.LinearBackward(dx, y, w, true)
	f.e.ReLUBackward(dx, dx, positive)
	f.e.LinearWeightGradient(f.wide(out, out), y, y)

	return nil
}

func (f *fixture) attention() error {
	const n, heads, width = 53, 2, 76
	bias, err := f.e.NewBias(heads, -4, 4, f.values(heads*9, 0))
	if err != nil {
		return err
	}

	rows := func() engine.Tensor { return f.narrow(n, width) }
	spans := []engine.Span{{Len: n}}
	seg := f.ws.Segments(engine.SegmentSpec{Q: spans, KV: spans, Causal: true})
	q := rows()
	k := rows()
	v := rows()
	out := rows()
	dout := rows()
	lse := f.wide(n, heads)
	f.e.AttentionForward(out, lse, q, k, v, seg, bias, heads)
	f.e.AttentionBackward(rows(), rows(), rows(), dout, out, lse, q, k, v, seg, bias, heads)
	f.e.AttentionBiasGradient(f.wide(heads, 9), dout, out, lse, q, k, v, seg, bias, heads)

	seg = f.ws.Segments(engine.SegmentSpec{Q: spans, KV: spans})
	out = rows()
	lse = f.wide(n, 1)
	f.e.SharedAttentionForward(out, lse, q, k, seg)
	f.e.SharedAttentionBackward(rows(), rows(), dout, out, lse, q, k, seg)
	return nil
}

func (f *fixture) norm() error {
	const n, d = 9, 150
	g, err := f.e.NewNormWeight(f.values(d, 0))
	if err != nil {
		return err
	}

	x := f.wide(n, d)
	r := f.wide(n, 1)
	dy := f.wide(n, d)
	f.e.AddNormForward(x, f.narrow(n, d), r, x, dy, g, 1e-6)
	f.e.NormBackward(f.wide(n, d), dy, x, r, g)
	f.e.NormWeightGradient(f.wide(1, d), dy, x, r)
	f.e.EmbedBackward(f.wide(2, d), dy, f.ws.Index([]int32{-1, -2, 0, -1, -2, 0, -1, -2, 0}))

	return nil
}

func (f *fixture) layerNorm() error {
	const n, d = 5, 150
	g, errWeight := f.e.NewNormWeight(f.values(d, 0))
	b, errBias := f.e.NewTable(1, d, f.values(d, 0))
	if err := cmp.Or(errWeight, errBias); err != nil {
		return err
	}

	x := f.wide(n, d)
	y := f.wide(n, d)
	r := f.wide(n, 1)
	dy := f.wide(n, d)
	f.e.LayerNormForward(y, x, r, x, dy, g, b, 1e-12)
	f.e.LayerNormBackward(f.wide(n, d), dy, x, r, g)
	f.e.AddBias(y, b)
	f.e.GELUForward(f.narrow(n, d), y)
	f.e.GELUBackward(f.narrow(n, d), dy, y)

	return nil
}

func (f *fixture) activations() error {
	const n, d = 3, 101
	x := f.narrow(n, 2*d)
	dy := f.narrow(n, d)
	f.e.Scale(x, 3)
	f.e.GatedGELUForward(f.narrow(n, d), x)
	f.e.GatedGELUBackward(f.narrow(n, 2*d), dy, x)
	f.e.GatedSiLUForward(f.narrow(n, d), x)
	f.e.GatedSiLUBackward(f.narrow(n, 2*d), dy, x)
	return nil
}

func (f *fixture) crossEntropy() error {
	logits := f.wide(3, 1101)
	lse := f.wide(3, 1)
	targets := f.ws.Index([]int32{0, 500, 1100})
	f.e.Scale(logits, 12)
	f.e.CrossEntropyForward(f.wide(3, 1), lse, logits, targets)
	f.e.CrossEntropyBackward(logits, logits, lse, targets)
	return nil
}

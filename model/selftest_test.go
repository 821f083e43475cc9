package model

import (
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/internal/selftest"
)

// scaledKeys is an engine whose key gradients are off by a factor.
type scaledKeys struct {
	engine.Trainer
	factor float64
}

func (e scaledKeys) AttentionBackward(
	dq, dk, dv, dout, out, lse, q, k, v engine.Tensor, seg engine.Segments, bias engine.Bias, heads int,
) {
	e.Trainer.AttentionBackward(dq, dk, dv, dout, out, lse, q, k, v, seg, bias, heads)
	e.Scale(dk, e.factor)
}

func TestSelfTestChecksNormAndDirection(t *testing.T) {
	arch := openWith(t, goldenDir, Options{Device: CPU}).arch
	e := portable.New[float64](1)
	defer e.Close()
	assert.NoError(t, selftest.Run(e, arch, selftest.Float32))

	for _, factor := range []float64{1.04, -1, math.NaN()} {
		err := selftest.Run(scaledKeys{e, factor}, arch, selftest.BFloat16)
		require.Errorf(t, err, "factor %v", factor)
		assert.Truef(t, strings.HasPrefix(err.Error(), "AttentionBackward differs"), "factor %v: got %v", factor, err)
	}
}

// scaledGELU is an engine whose GELU gradients are too large.
type scaledGELU struct{ engine.Trainer }

func (e scaledGELU) GELUBackward(dx, dy, x engine.Tensor) {
	e.Trainer.GELUBackward(dx, dy, x)
	e.Scale(dx, 1.001)
}

func TestSelfTestOfEncoder(t *testing.T) {
	arch := open(t, "parity/testdata/encoders/bert", 1).arch
	e := portable.New[float64](1)
	defer e.Close()
	assert.NoError(t, selftest.Run(e, arch, selftest.Float32))

	err := selftest.Run(scaledGELU{e}, arch, selftest.Float32)
	require.Error(t, err)
	assert.Truef(t, strings.HasPrefix(err.Error(), "GELUBackward differs"), "got %v", err)
}

// failingDownloads fails every download, and counts the matmuls after the first.
type failingDownloads struct {
	engine.Trainer
	failed       bool
	laterMatmuls int
}

func (e *failingDownloads) Download([]float64, engine.Tensor) error {
	e.failed = true
	return ErrOutOfMemory
}

func (e *failingDownloads) LinearForward(y, x engine.Tensor, w engine.Linear) {
	if e.failed {
		e.laterMatmuls++
	}
}

// The self-test downloads after every op, and must not continue on tensors without memory.
func TestSelfTestEndsAtADeviceError(t *testing.T) {
	e := &failingDownloads{Trainer: portable.New[float32](1)}
	defer e.Close()
	arch, err := ReadArchitecture(goldenDir)
	require.NoError(t, err)

	assert.ErrorIs(t, selftest.Run(e, arch, selftest.Float32), ErrOutOfMemory)
	assert.Zero(t, e.laterMatmuls)
}

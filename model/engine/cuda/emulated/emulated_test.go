package emulated

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/engine/cuda/kernels"
)

// probe runs testdata/probe.cc on an emulator that has the kernels of testdata/faulty.cu.
type probe struct{ program, cuda string }

var (
	buildProbe = sync.OnceValues(func() (string, error) {
		dir, err := os.MkdirTemp("", "probe")
		if err != nil {
			return "", err
		}
		program := filepath.Join(dir, "probe")
		out, err := exec.Command(compiler()[0], "-o", program, "testdata/probe.cc", "-ldl").CombinedOutput()
		if err != nil {
			return "", fmt.Errorf("%w: %s", err, out)
		}
		return program, nil
	})
	faulty = sync.OnceValues(func() (Libraries, error) {
		module, err := faultyPTX()
		if err != nil {
			return Libraries{}, err
		}
		return build(module)
	})
)

func faultyPTX() ([]byte, error) {
	compressed, err := os.ReadFile("testdata/faulty.ptx.gz")
	if err != nil {
		return nil, err
	}
	return kernels.Decompress(compressed)
}

func TestFaultyKernelsMatchSources(t *testing.T) {
	module, err := faultyPTX()
	require.NoError(t, err)

	source := fmt.Sprintf("%x", sha256.Sum256(testutil.ReadFile(t, "testdata/faulty.cu")))
	assert.True(t, bytes.Contains(module, []byte(source)), "faulty.cu has changed; run make kernels")
	assert.True(t, bytes.Contains(module, []byte(kernels.SourcesDigest())), "a header has changed; run make kernels")
}

func TestMain(m *testing.M) {
	code := m.Run()
	if testutil.IsExtended() {
		if program, err := buildProbe(); err == nil {
			os.RemoveAll(filepath.Dir(program))
		}
	}
	os.Exit(code)
}

func newProbe(t *testing.T, check bool) probe {
	t.Helper()
	testutil.Extended(t)
	if !haveCompiler() {
		t.Skip("no C++ compiler is installed")
	}

	program, err := buildProbe()
	require.NoError(t, err)
	if check {
		t.Setenv(Check, "1")
	}

	l, err := faulty()
	require.NoError(t, err)
	return probe{program, l.CUDA}
}

// run returns the probe's output and error message.
func (p probe) run(t *testing.T, input []float32, args ...any) ([]float32, string) {
	t.Helper()
	words := []string{p.cuda}
	for _, a := range args {
		words = append(words, fmt.Sprint(a))
	}

	c := exec.Command(p.program, words...)
	var in, out, failure bytes.Buffer
	require.NoError(t, binary.Write(&in, binary.LittleEndian, input))
	c.Stdin = &in
	c.Stdout = &out
	c.Stderr = &failure
	if err := c.Run(); err != nil {
		require.NotZerof(t, failure.Len(), "probe %v: %v", args, err)
	}

	y := make([]float32, out.Len()/4)
	require.NoError(t, binary.Read(&out, binary.LittleEndian, y))
	return y, strings.TrimSpace(failure.String())
}

func TestNeighbors(t *testing.T) {
	want := make([]float32, 64)
	for i := range want {
		want[i] = float32((i + 1) % 64)
	}

	for _, check := range []bool{false, true} {
		p := newProbe(t, check)
		for seed := range 20 {
			t.Setenv(Seed, fmt.Sprint(seed))
			got, failure := p.run(t, nil, "neighbors", 1, 64, 0, 64)
			assert.Emptyf(t, failure, "check %v, seed %d", check, seed)
			assert.Equalf(t, want, got, "check %v, seed %d", check, seed)
		}
	}
}

// Permuting the thread schedule exposes a missing barrier without the race detector.
func TestScheduleExposesMissingBarrier(t *testing.T) {
	p := newProbe(t, false)
	results := map[string]bool{}
	for seed := range 5 {
		t.Setenv(Seed, fmt.Sprint(seed))
		y, failure := p.run(t, nil, "missing_barrier", 1, 64, 0, 64)
		require.Empty(t, failure)

		results[fmt.Sprint(y)] = true
	}
	assert.GreaterOrEqualf(t, len(results), 2, "all thread schedules produced %v", results)
}

func TestKernelFaults(t *testing.T) {
	for _, test := range []struct {
		kernel string
		check  bool
		want   string
	}{
		{"barrier_in_a_branch", false, "warp 1 of block 0 hangs"},
		{"lane_not_in_mask", false, "calls a warp function with a mask that omits some callers"},
		{"lane_that_ended", false, "some lanes do not reach this instruction"},
		{"beyond_the_end", false, "past the end of an allocation of 256 bytes"},
		{"just_beyond_the_end", false, "0 bytes past the end of an allocation of 256 bytes"},
		{"shared_beyond_the_end", false, "thread 32 of block 0 accesses memory outside a shared variable"},
		{"misaligned", false, "accesses a misaligned address"},
		{"copy_not_awaited", false, "exits without waiting for its copies"},
		{"divides_by_zero", false, "thread 0 of block 0 divides by zero"},

		{"lanes", true, ""},
		{"adjacent_bytes", true, ""},
		{"missing_barrier", true, "with no barrier between"},
		{"missing_warp_barrier", true, "reads shared memory that thread 1 of block 0 wrote"},
		{"overwrites_early", true, "that several warps of block 0 read"},
		{"overlapping_bytes", true, "that thread 0 of block 0 wrote"},
		{"blocks_race", true, "that thread 0 of block 0 wrote"},
	} {
		t.Run(fmt.Sprint(test.kernel, test.check), func(t *testing.T) {
			blocks := 1
			if test.kernel == "blocks_race" {
				blocks = 2
			}
			_, failure := newProbe(t, test.check).run(t, nil, test.kernel, blocks, 64, 0, 64)
			assert.Contains(t, failure, test.want)
			assert.Equalf(t, test.want == "", failure == "", "got %q, want %q", failure, test.want)

			if failure != "" {
				assert.Contains(t, failure, "kernel "+test.kernel, "the message does not name the kernel")
			}
		})
	}
}

func TestAPIErrors(t *testing.T) {
	p := newProbe(t, false)
	for _, test := range []struct{ act, variable, value, want string }{
		{act: "open"},
		{"open", Devices, "0", "cuInit: 100"},
		{"open", Init, "803", "cuInit: 803"},
		{"open", Exclusive, "1", "cuDevicePrimaryCtxRetain: 46"},
		{"source reused early", Memory, "255", "cuMemAlloc_v2: 2: out of memory"},
		{act: "no context", want: "cuMemAlloc_v2: 201"},
		{act: "not a module", want: "cuModuleLoadData: 200"},
		{act: "wrong size", want: "kernel neighbors takes a struct of 24 bytes, got 8"},
		{act: "too many threads", want: "kernel neighbors takes blocks of up to 64 threads, got 65"},
		{act: "too much shared memory", want: "kernel neighbors may have 49152 bytes"},
		{act: "copy beyond the end", want: "cuMemsetD8_v2: 1"},
		{act: "freed memory", want: "which has been freed"},
		{act: "wrong context", want: "kernel neighbors belongs to another context"},
	} {
		t.Run(test.act+test.variable, func(t *testing.T) {
			if test.variable != "" {
				t.Setenv(test.variable, test.value)
			}
			_, failure := p.run(t, nil, test.act)
			assert.Contains(t, failure, test.want)
			assert.Equalf(t, test.want == "", failure == "", "got %q, want %q", failure, test.want)
		})
	}
}

// A copy from pinned memory is deferred as long as possible.
func TestAsynchronousCopy(t *testing.T) {
	got, failure := newProbe(t, false).run(t, nil, "source reused early")
	assert.Empty(t, failure)
	assert.Equal(t, []float32{2}, got)
}

func TestSharedMemoryStartsUndefined(t *testing.T) {
	got, failure := newProbe(t, false).run(t, nil, "undefined_shared", 1, 64, 256, 64)
	assert.Empty(t, failure)
	assert.Truef(t, math.IsNaN(float64(got[0])), "%v", got)
}

func TestWarps(t *testing.T) {
	p := newProbe(t, false)
	x := make([]float32, 512)
	for i := range x {
		x[i] = float32(math.Sin(float64(i)))
	}
	got, failure := p.run(t, x, "trees", 1, 64, 0, 64)
	assert.Empty(t, failure, "warp_sum and warp_max differ from shuffles")
	assert.NotContains(t, got, float32(0), "warp_sum and warp_max differ from shuffles")

	for i := range x {
		x[i] = float32(i*7%11) - 5
	}
	got, failure = p.run(t, x, "tile", 1, 32, 0, 128)
	require.Empty(t, failure)

	for i := range 16 {
		for j := range 8 {
			var want float32
			for k := range 16 {
				want += x[i*16+k] * x[256+k*8+j]
			}
			assert.Equalf(t, want, got[i*8+j], "mma16816: element %d,%d", i, j)
		}
	}
}

//go:build gpu && cgo

package driver

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
	"github.com/dptune/dpt/model/engine/cuda/kernels"
)

// open returns the first GPU with the engine's kernels.
func open(t *testing.T, settings ...emulated.Setting) *Device {
	t.Helper()
	emulated.Use(t, settings...)
	d, err := Open(0)
	require.NoError(t, err)
	t.Cleanup(func() { d.Close() })
	image, err := kernels.Image(d.Info().Major, d.Info().Minor)
	if err == nil {
		err = d.Load(image)
	}
	require.NoError(t, err)
	return d
}

// matrix and copyArgs are the arguments of the copy kernel.
type matrix struct {
	p                    Pointer
	rows, cols, ld, bf16 int32
}

type copyArgs struct{ dst, src matrix }

// launchCopy copies n elements with the copy kernel.
func launchCopy(d *Device, dst, src Pointer, n int) {
	a := copyArgs{matrix{dst, 1, int32(n), int32(n), 0}, matrix{src, 1, int32(n), int32(n), 0}}
	d.Launch("copy", Grid{X: (n + 255) / 256}, 32, 0, unsafe.Pointer(&a), unsafe.Sizeof(a))
}

func alloc(t *testing.T, d *Device, n int) Pointer {
	t.Helper()
	p, err := d.Alloc(4 * n)
	require.NoError(t, err)
	return p
}

func upload(d *Device, dst Pointer, x []float32) { d.Upload(dst, unsafe.Pointer(&x[0]), 4*len(x)) }

func download(d *Device, src Pointer, n int) ([]float32, error) {
	x := make([]float32, n)
	return x, d.Download(unsafe.Pointer(&x[0]), src, 4*n)
}

func count32(n, from int) []float32 {
	x := make([]float32, n)
	for i := range x {
		x[i] = float32(from + i)
	}
	return x
}

func TestInfo(t *testing.T) {
	d := open(t)
	info := d.Info()
	assert.NotEmpty(t, info.Name)
	assert.GreaterOrEqual(t, info.Major, 7)
	assert.GreaterOrEqual(t, info.Multiprocessors, 1)
	assert.GreaterOrEqual(t, info.Driver, 12000)
	assert.Regexp(t, `^GPU-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`, info.UUID)
	assert.Regexp(t, `^[0-9a-f]{4}:[0-9a-f]{2}:[0-9a-f]{2}\.0$`, info.PCI, "PCI address")

	free, total, err := d.Free()
	require.NoError(t, err)
	assert.Positive(t, free)
	assert.LessOrEqual(t, free, total)
	assert.LessOrEqual(t, total, info.Memory)
}

// The uploads wrap around the ring buffer three times and straddle its segments. The source is
// overwritten immediately after each.
func TestUploadReusesSource(t *testing.T) {
	d := open(t)
	const piece = 300_001
	pieces := 3 * ringBytes / (4 * piece)
	p := alloc(t, d, pieces*piece)
	x := make([]float32, piece)

	for i := range pieces {
		copy(x, count32(piece, i))
		upload(d, p+Pointer(4*i*piece), x)
		clear(x)
	}

	for i := range pieces {
		got, err := download(d, p+Pointer(4*i*piece), piece)
		require.NoError(t, err)
		require.Equalf(t, count32(piece, i), got, "upload %d was corrupted", i)
	}
}

func TestLargeUpload(t *testing.T) {
	d := open(t)
	want := count32(ringBytes/4+12_345, 7)
	p := alloc(t, d, len(want))
	upload(d, p, want)
	got, err := download(d, p, len(want))
	require.NoError(t, err, "the upload was corrupted")
	require.Equal(t, want, got, "the upload was corrupted")
}

// Operations execute in call order.
func TestOrder(t *testing.T) {
	d := open(t)
	const n = 1000
	a := alloc(t, d, n)
	b := alloc(t, d, n)
	upload(d, a, count32(n, 1))
	launchCopy(d, b, a, n)      // b = 1, 2, …
	upload(d, a, count32(n, 5)) // a = 5, 6, …
	d.Copy(b, a, 4)             // b = 5, 2, …
	d.Fill(a, 0, 4*n)           // a = 0
	launchCopy(d, b+4, a, 1)    // b = 5, 0, 3, …
	want := count32(n, 1)
	want[0] = 5
	want[1] = 0
	got, err := download(d, b, n)
	require.NoError(t, err)
	assert.Equal(t, want, got)

	got, err = download(d, a, n)
	require.NoError(t, err)
	assert.Zero(t, slices.Max(got))
}

// Goroutines may migrate between threads and use the GPU concurrently.
func TestGoroutines(t *testing.T) {
	d := open(t)
	var group sync.WaitGroup
	for g := range 8 {
		group.Go(func() {
			for i := range 20 {
				p, err := d.Alloc(4000)
				if !assert.NoError(t, err) {
					return
				}

				q, err := d.Alloc(4000)
				if !assert.NoError(t, err) {
					return
				}

				want := count32(1000, 100*g+i)
				upload(d, p, want)
				launchCopy(d, q, p, 1000)
				got, err := download(d, q, 1000)
				if assert.NoError(t, err, "the data was corrupted") {
					assert.Equal(t, want, got, "the data was corrupted")
				}

				d.Release(p)
				d.Release(q)
			}
		})
	}

	group.Wait()
}

func TestOutOfMemory(t *testing.T) {
	d := open(t, emulated.Setting{Name: emulated.Memory, Value: "1000000"})
	p := alloc(t, d, 100_000)
	_, err := d.Alloc(700_000)
	require.ErrorIs(t, err, ErrOutOfMemory)
	require.ErrorContains(t, err, "want 0.7 MiB, found 0.6 MiB free")

	// After a failed allocation, ops are no-ops until the next synchronization.
	upload(d, p, []float32{1})
	d.Fail(err)
	d.Fail(errors.New("a later failure"))
	upload(d, p, []float32{2})
	d.Fill(p, 0, 4)
	launchCopy(d, p, p+4, 1)
	_, got := download(d, p, 1)
	assert.ErrorIs(t, got, err, "download, want the first failure")

	// The error is cleared once it is reported.
	actual, err := download(d, p, 1)
	require.NoError(t, err)
	assert.Equal(t, float32(1), actual[0])

	d.Release(p)
	_, err = d.Alloc(700_000)
	assert.NoError(t, err, "after a release")
}

// A rejected launch does not affect later ones.
func TestRejectedLaunch(t *testing.T) {
	d := open(t)
	p := alloc(t, d, 8)
	var a copyArgs
	for want, launch := range map[string]func(){
		"launch kernel nothing .*: CUDA error 500": func() { d.Launch("nothing", Grid{}, 32, 0, nil, 0) },
		"launch kernel copy with 1×2×1 blocks of 2048 threads .*: CUDA error 1 ": func() {
			d.Launch("copy", Grid{Y: 2}, 2048, 0, unsafe.Pointer(&a), unsafe.Sizeof(a))
		},
		"launch kernel copy .* 1048576 bytes of shared memory: CUDA error 1 ": func() {
			d.Launch("copy", Grid{}, 32, 1<<20, unsafe.Pointer(&a), unsafe.Sizeof(a))
		},
	} {
		launch()
		err := d.Synchronize()
		require.Error(t, err)
		assert.Regexp(t, want, err.Error())

		upload(d, p, []float32{3})
		got, err := download(d, p, 1)
		require.NoErrorf(t, err, "after %s", want)
		assert.Equalf(t, float32(3), got[0], "after %s", want)
	}
}

// A kernel can opt in to more than the default 48 KiB of shared memory.
func TestSharedMemory(t *testing.T) {
	d := open(t)
	p := alloc(t, d, 8)
	upload(d, p, []float32{1, 2})
	a := copyArgs{matrix{p, 1, 1, 1, 0}, matrix{p + 4, 1, 1, 1, 0}}
	d.Launch("copy", Grid{}, 32, 60<<10, unsafe.Pointer(&a), unsafe.Sizeof(a))
	got, err := download(d, p, 1)
	require.NoError(t, err)
	assert.Equal(t, float32(2), got[0])
}

// An invalid memory access causes a sticky error until the process ends, so the test has its own.
func TestStickyError(t *testing.T) {
	if os.Getenv("STICKY_ERROR") == "" {
		t.Setenv("STICKY_ERROR", "1")
		out, err := exec.Command(os.Args[0], "-test.run=^TestStickyError$").CombinedOutput()
		require.NoError(t, err, string(out))
		return
	}

	d := open(t, emulated.Setting{Name: emulated.Devices, Value: "1"})
	p := alloc(t, d, 8)
	launchCopy(d, p, 64, 1)
	d.Fail(ErrOutOfMemory)

	for range 2 {
		_, err := download(d, p, 1)
		require.ErrorContains(t, err, "CUDA error 700", "download")
		assert.ErrorContains(t, err, `"copy"`, "download, want an illegal access in kernel copy")
		assert.ErrorAs(t, err, new(*engine.DeviceError))
		assert.ErrorIs(t, err, fault.ErrGPULost)
		assert.NotErrorIs(t, err, ErrOutOfMemory, "a smaller pass cannot succeed")

		assert.Same(t, err, d.Synchronize(), "the error must be sticky")
	}

	d.Close()
	_, err := Open(0)
	assert.ErrorIs(t, err, fault.ErrGPULost, "after reopening")
}

func TestClose(t *testing.T) {
	d := open(t)
	const size = 64 << 20 // far larger than the context's own, variable, usage
	alloc(t, d, size/4)
	free, _, err := d.Free()
	require.NoError(t, err)
	other, err := Open(0)
	require.NoError(t, err)
	defer other.Close()

	for range 2 {
		require.NoError(t, d.Close())
	}

	after, _, err := other.Free()
	require.NoError(t, err)
	assert.GreaterOrEqual(t, after, free+size/2)
}

func TestOpenErrors(t *testing.T) {
	t.Setenv("CUDA_VISIBLE_DEVICES", "") // restored after the test
	os.Unsetenv("CUDA_VISIBLE_DEVICES")
	empty := filepath.Join(t.TempDir(), "libcuda.so.1")
	require.NoError(t, os.WriteFile(empty, nil, 0o666))
	for _, c := range []struct {
		gpu         int
		name, value string
		want        string
	}{
		{0, "DPT_LIBCUDA", "/nowhere/libcuda.so.1", `^found no NVIDIA driver \(/nowhere/libcuda.so.1: .*install it`},
		{0, "DPT_LIBCUDA", empty, `^found no NVIDIA driver \(/.*: file too short.*or use the CPU`},
		{0, emulated.Devices, "0", `^the NVIDIA driver finds no GPU \(CUDA error 100 .*nvidia-smi -L`},
		{0, emulated.Init, "805", `Multi-Process Service is unavailable \(CUDA error 805`},
		{0, emulated.Init, "808", `Multi-Process Service accepts no more clients`},
		{0, emulated.Init, "802", `not ready \(CUDA error 802 .*nvidia-fabricmanager`},
		{0, emulated.Init, "804", `CUDA error 804.*remove cuda-compat`},
		{0, emulated.Init, "803", `different versions \(CUDA error 803 .*restart the machine`},
		{0, emulated.Init, "999", `does not start \(CUDA error 999 .*nvidia-smi`},
		{0, emulated.Driver, "11040", `^found an NVIDIA driver for CUDA 11.4, want 12.0 or later`},
		{3, emulated.Devices, "2", `^GPU 3: this machine has 2 GPUs; the first is 0$`},
		{1, emulated.Devices, "1", `^GPU 1: this machine has 1 GPU; the first is 0$`},
		{-1, emulated.Devices, "1", `^GPU -1: this machine has 1 GPU`},
		{0, emulated.Capability, "70", `^no supported GPU: GPU 0 \(.*\) has compute capability 7.0, want 7.5 or later`},
		{0, emulated.Exclusive, "1", `^GPU 0 \(.*\) is in exclusive mode and another process has it \(CUDA error 46`},
		{0, emulated.Memory, "0", `^GPU 0 \(.*\): out of GPU memory: other processes hold all of it`},
	} {
		t.Run(c.name+"="+filepath.Base(c.value), func(t *testing.T) {
			emulated.Use(t, emulated.Setting{Name: c.name, Value: c.value})
			d, err := Open(c.gpu)
			if err == nil {
				d.Close()
			}
			require.Error(t, err)
			assert.Regexp(t, c.want, err.Error())
		})
	}
}

func TestCount(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Devices, Value: "5"})
	n, err := Count()
	assert.Equal(t, 5, n)
	assert.NoError(t, err)

	t.Setenv("DPT_LIBCUDA", "/nowhere/libcuda.so.1")
	_, err = Count()
	assert.Error(t, err, "Count succeeded without a driver")
}

// fakeLt builds a library that overrides the emulated cuBLASLt's version. If broken is set, it
// lacks all other functions.
func fakeLt(t *testing.T, version int, broken bool) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "fake.so")
	c := exec.Command("g++", "-shared", "-fPIC", "-o", name, "-x", "c", "-")
	lt := os.Getenv("DPT_LIBCUBLASLT")
	if !broken {
		c.Args = append(c.Args, "-x", "none", "-Wl,--no-as-needed,-rpath,"+filepath.Dir(lt), lt)
	}
	c.Stdin = strings.NewReader(fmt.Sprintf("long cublasLtGetVersion(void) { return %d; }", version))
	out, err := c.CombinedOutput()
	require.NoErrorf(t, err, "%s", out)
	return name
}

func TestRejectedMatmulNamesTheRemedy(t *testing.T) {
	lt, err := open(t).Lt()
	require.NoError(t, err)
	defer lt.Close()

	const notSupported = 15
	assert.ErrorContains(t, lt.error(LtMatmul{Rows: 4}, notSupported), "DPT_LIBCUBLASLT=none")
}

func TestFatalResultsOfNewerDrivers(t *testing.T) {
	for _, code := range []result{226, 721, 810} {
		assert.ErrorIs(t, code, fault.ErrGPULost)
	}
}

func TestNewestWorkingLt(t *testing.T) {
	d := open(t, emulated.Setting{Name: emulated.Capability, Value: "120"})
	old := fakeLt(t, 120103, false)
	lt, err := d.newestLt("/nowhere", old, fakeLt(t, 120800, false), fakeLt(t, 130100, true), fakeLt(t, 120902, false))
	require.NoError(t, err)
	defer lt.Close()
	assert.Equal(t, "12.9.2", lt.Version())

	_, err = d.newestLt(old)
	assert.ErrorContains(t, err, "12.1.3, want 12.8 or later", "want an error about the version")
}

// The library is found in site-packages, in a toolkit and in a conda environment.
func TestCublasLtNames(t *testing.T) {
	python := t.TempDir()
	toolkit := t.TempDir()
	t.Setenv("VIRTUAL_ENV", python)
	t.Setenv("CUDA_HOME", toolkit)

	touch := func(name ...string) string {
		file := filepath.Join(name...)
		require.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(file), 0o777), os.WriteFile(file, nil, 0o666)))
		return file
	}

	packages := filepath.Join(python, "lib", "python3.12", "site-packages", "nvidia")
	old := touch(packages, "cublas", "lib", "libcublasLt.so.12")
	recent := touch(packages, "cu13", "lib", "libcublasLt.so.13")
	installed := touch(toolkit, "lib64", "libcublasLt.so.12")

	t.Setenv("CONDA_PREFIX", t.TempDir())
	conda := touch(os.Getenv("CONDA_PREFIX"), "lib", "libcublasLt.so.12")
	names := cublasLtNames(13000)
	assert.Equal(t, "libcublasLt.so.13", names[0], "driver for CUDA 13")
	assert.Truef(t, inOrder(names, recent, "libcublasLt.so.12", installed, old, conda), "driver for CUDA 13: %q", names)

	names = cublasLtNames(12000)
	assert.Equal(t, "libcublasLt.so.12", names[0], "driver for CUDA 12")
	assert.Truef(t, inOrder(names, installed, old), "driver for CUDA 12: %q", names)
	assert.NotContains(t, names, recent, "driver for CUDA 12")
}

// inOrder reports whether names is a subsequence of all.
func inOrder(all []string, names ...string) bool {
	for _, name := range all {
		if len(names) > 0 && name == names[0] {
			names = names[1:]
		}
	}
	return len(names) == 0
}

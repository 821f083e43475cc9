package emulated

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gofrs/flock"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/cpu"

	"github.com/dptune/dpt/model/engine/cuda/kernels"
)

//go:embed cuda cublaslt
var sources embed.FS

// flags apply to all files. They assume an amd64 processor from 2013 or later.
var flags = []string{
	"-std=c++23", "-O3", "-fPIC", "-fvisibility=hidden", "-fno-math-errno", "-fno-trapping-math", "-pthread",
}

// driverFlags make the translated kernels round and wrap around like a GPU.
var driverFlags = []string{"-ffp-contract=off", "-fno-strict-aliasing", "-fwrapv", "-Wno-psabi"}

func compiler() []string { return strings.Fields(cmp.Or(os.Getenv("CXX"), "g++")) }

func haveCompiler() bool {
	_, err := exec.LookPath(compiler()[0])
	return err == nil
}

// Build compiles both libraries unless they are cached. It is safe to call from several processes.
func Build() (Libraries, error) { return shipped() }

// shipped builds the emulator with the PTX that the engine's cubins are assembled from.
var shipped = sync.OnceValues(func() (Libraries, error) {
	ampere, errAmpere := kernels.Read(kernels.PTX)
	turing, errTuring := kernels.Read(kernels.TuringPTX)
	if err := cmp.Or(errAmpere, errTuring); err != nil {
		return Libraries{}, err
	}
	return build(ampere, turing)
})

// build returns an emulator that has the kernels of the PTX modules.
func build(modules ...[]byte) (Libraries, error) {
	translated, err := translatePTX(modules...)
	if err != nil {
		return Libraries{}, fmt.Errorf("translate the kernels: %w", err)
	}

	b, err := newBuilder()
	if err != nil {
		return Libraries{}, fmt.Errorf("build the emulated GPU: %w", err)
	}
	defer b.close()

	l, err := b.build(translated)
	if err != nil {
		return Libraries{}, fmt.Errorf("build the emulated GPU: %w", err)
	}
	return l, nil
}

// builder compiles in a temporary directory and caches outputs by a digest of their inputs.
type builder struct {
	cache, work string
	common      []byte // the compiler, its flags, and all headers
}

func newBuilder() (*builder, error) {
	if runtime.GOOS != "linux" {
		return nil, fmt.Errorf("only Linux is supported, got %s", runtime.GOOS)
	}

	// Tests have a temporary home, so the outputs are kept with Go's own, where all packages find them.
	cache, err := exec.Command("go", "env", "GOCACHE").Output()
	if err != nil {
		return nil, fmt.Errorf("go env GOCACHE: %w", err)
	}

	b := &builder{cache: filepath.Join(strings.TrimSpace(string(cache)), "dpt-emulated")}
	if err := os.MkdirAll(b.cache, 0o777); err != nil {
		return nil, err
	}

	version, err := exec.Command(compiler()[0], append(compiler()[1:], "--version")...).Output()
	if err != nil {
		return nil, fmt.Errorf("%s --version: %w", compiler()[0], err)
	}
	if runtime.GOARCH == "amd64" && !slices.Contains(flags, "-mavx2") {
		flags = append(flags, "-mavx2", "-mfma")
		if cpu.X86.HasAVX512VL { // A warp's register then takes two vectors, and addresses vectorize too.
			flags = append(flags, "-march=skylake-avx512", "-mprefer-vector-width=512")
		}
	}

	b.common = fmt.Append(version, compiler(), flags)
	b.clean()
	b.work, err = os.MkdirTemp(b.cache, "work")
	if err == nil {
		err = b.unpack()
	}

	if err != nil {
		b.close()
		return nil, err
	}
	return b, nil
}

func (b *builder) close() { _ = os.RemoveAll(b.work) } // It holds only temporary files.

// clean removes cache entries that have been unused for a month.
func (b *builder) clean() {
	entries, _ := os.ReadDir(b.cache)
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > 30*24*time.Hour {
			_ = os.RemoveAll(filepath.Join(b.cache, entry.Name())) // The next build tries again.
		}
	}
}

// unpack copies the sources into the work directory.
func (b *builder) unpack() error {
	return fs.WalkDir(sources, ".", func(name string, entry fs.DirEntry, err error) error {
		to := filepath.Join(b.work, name)
		if err != nil || entry.IsDir() {
			return errors.Join(err, os.MkdirAll(to, 0o777))
		}
		text, err := fs.ReadFile(sources, name)
		if strings.HasSuffix(name, ".h") {
			b.common = append(b.common, text...)
		}
		return errors.Join(err, os.WriteFile(to, text, 0o666))
	})
}

// build compiles both libraries, given the C++ source of the kernels.
func (b *builder) build(translated []byte) (l Libraries, err error) {
	kernelFile := filepath.Join(b.work, "kernels.cc")
	if err := os.WriteFile(kernelFile, translated, 0o666); err != nil {
		return l, err
	}

	// The kernels come first, because they take longest to compile.
	l.CUDA, err = b.library("libcuda.so.1", append([]string{kernelFile}, b.files("cuda/*.cc")...), driverFlags)
	if err != nil {
		return l, err
	}

	// libcublasLt depends on libcuda for the stream.
	l.CublasLt, err = b.library("libcublasLt.so.13", b.files("cublaslt/*.cc"), nil, l.CUDA)
	return l, err
}

func (b *builder) files(pattern string) []string {
	names, err := filepath.Glob(filepath.Join(b.work, pattern))
	if err != nil {
		panic(err) // The pattern is constant.
	}
	return names
}

// library links files into a shared library that references its dependencies by path.
func (b *builder) library(name string, files, extraFlags []string, others ...string) (string, error) {
	objects, err := b.objects(files, extraFlags)
	if err != nil {
		return "", err
	}
	args := append([]string{"-shared", "-pthread", "-Wl,-soname," + name}, objects...)
	for _, other := range others {
		args = append(args, other, "-Wl,-rpath,"+filepath.Dir(other))
	}
	return b.make(name, []byte(strings.Join(args, "\n")), func(to string) error {
		return b.run(append(args, "-o", to))
	})
}

// objects compiles the files, several at a time.
func (b *builder) objects(files, extraFlags []string) ([]string, error) {
	objects := make([]string, len(files))
	var group errgroup.Group
	group.SetLimit(runtime.GOMAXPROCS(0))

	for i, file := range files {
		group.Go(func() error {
			text, err := os.ReadFile(file)
			if err != nil {
				return err
			}

			args := slices.Concat(flags, extraFlags)
			objects[i], err = b.make(filepath.Base(file)+".o", fmt.Append(text, args), func(to string) error {
				return b.run(append(args, "-c", file, "-o", to))
			})
			return err
		})
	}

	return objects, group.Wait()
}

// make returns the cached output for content, building it atomically under a file lock if needed.
func (b *builder) make(name string, content []byte, write func(to string) error) (string, error) {
	digest := sha256.Sum256(slices.Concat(b.common, []byte(name), content))
	dir := filepath.Join(b.cache, fmt.Sprintf("%x", digest[:12]))
	file := filepath.Join(dir, name)
	if _, err := os.Stat(file); err == nil {
		return file, os.Chtimes(dir, time.Time{}, time.Now())
	}

	lock := flock.New(dir + ".lock")
	if err := lock.Lock(); err != nil {
		return "", fmt.Errorf("lock %s: %w", lock.Path(), err)
	}
	defer lock.Close()

	if _, err := os.Stat(file); err == nil { // Another process built it.
		return file, nil
	}

	temporary, err := os.MkdirTemp(b.work, "made")
	if err != nil {
		return "", err
	}
	if err := write(filepath.Join(temporary, name)); err != nil {
		return "", err
	}

	return file, os.Rename(temporary, dir)
}

// run calls the compiler in the work directory.
func (b *builder) run(args []string) error {
	c := exec.Command(compiler()[0], append(compiler()[1:], args...)...)
	c.Dir = b.work
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", compiler()[0], err, bytes.TrimSpace(out))
	}
	return nil
}

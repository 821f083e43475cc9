//go:build gpu && cgo

package driver

// #include "lt.h"
import "C"

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"unsafe"
)

// ErrNoLt indicates that the search found no working cuBLASLt.
var ErrNoLt = errors.New("no usable cuBLASLt")

// Lt opens the cuBLASLt that DPT_LIBCUBLASLT names, or returns nil if that variable is "none". By
// default, it opens the newest working library from the loader's search path, a CUDA toolkit, conda
// or Python's site-packages.
func (d *Device) Lt() (*Lt, error) {
	name := os.Getenv("DPT_LIBCUBLASLT")
	if name == "none" {
		return nil, nil
	}

	if name != "" {
		lt, err := d.newestLt(name)
		if err != nil {
			return nil, fmt.Errorf("DPT_LIBCUBLASLT: %w", err)
		}
		return lt, nil
	}

	lt, err := d.newestLt(cublasLtNames(d.info.Driver)...)
	if errors.Is(err, ErrOutOfMemory) {
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("%w (%w); install nvidia-cublas-cu12 with pip in an active virtual environment, or "+
			"set DPT_LIBCUBLASLT to the library's path", ErrNoLt, err)
	}
	return lt, nil
}

// ltLibrary is a loaded copy of cuBLASLt.
type ltLibrary struct {
	name    string
	handle  unsafe.Pointer
	version int // 120901 for 12.9.1
}

// newestLt loads all candidates, because file names give only the major version, and starts the
// newest that works.
func (d *Device) newestLt(names ...string) (*Lt, error) {
	var libraries []ltLibrary
	var first error
	for _, name := range names {
		handle, _, err := openLibrary(name)
		first = cmp.Or(first, err)
		if err == nil {
			libraries = append(libraries, ltLibrary{name, handle, int(C.lt_version(handle))})
		}
	}

	if len(libraries) == 0 {
		return nil, first
	}
	slices.SortStableFunc(libraries, func(a, b ltLibrary) int { return b.version - a.version })
	return d.startLt(libraries)
}

// cublasLtNames returns the candidate libraries for a driver version.
func cublasLtNames(driver int) []string {
	versions := []string{"libcublasLt.so.12"}
	if driver >= 13000 {
		versions = []string{"libcublasLt.so.13", "libcublasLt.so.12"}
	}

	var names []string
	for _, version := range versions {
		names = append(names, version)
		for _, dir := range libraryDirs() {
			found, _ := filepath.Glob(filepath.Join(dir, version)) // the only error is a bad pattern
			names = append(names, found...)
		}
	}

	return names
}

// libraryDirs returns glob patterns for non-system directories that may hold NVIDIA libraries.
func libraryDirs() []string {
	var dirs []string
	for _, toolkit := range []string{os.Getenv("CUDA_HOME"), "/usr/local/cuda", "/usr/local/cuda-*", "/opt/cuda"} {
		if toolkit != "" {
			dirs = append(dirs, filepath.Join(toolkit, "lib64"))
		}
	}

	// Search the prefixes of the active Python environment, python3 on PATH, the user and the
	// system.
	home, _ := os.UserHomeDir()

	prefixes := []string{os.Getenv("VIRTUAL_ENV"), os.Getenv("CONDA_PREFIX")}
	if program, err := os.Executable(); err == nil { // A wheel installs it in the environment's bin.
		prefixes = append(prefixes, filepath.Dir(filepath.Dir(program)))
	}
	if python, err := exec.LookPath("python3"); err == nil {
		prefixes = append(prefixes, filepath.Dir(filepath.Dir(python)))
		python, err = filepath.EvalSymlinks(python)
		if err == nil {
			prefixes = append(prefixes, filepath.Dir(filepath.Dir(python)))
		}
	}

	prefixes = append(prefixes, filepath.Join(home, ".local"), filepath.Join(home, ".pyenv", "versions", "*"),
		"/usr/local", "/usr")
	for _, prefix := range prefixes {
		if prefix != "" {
			dirs = append(dirs, filepath.Join(prefix, "lib"),
				filepath.Join(prefix, "lib", "python3*", "*-packages", "nvidia", "*", "lib"))
		}
	}

	return dirs
}

//go:build gpu && cgo

package driver

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"unsafe"
)

// openCublasLt loads cuBLASLt and returns its handle and path. It uses DPT_LIBCUBLASLT if set, and
// otherwise the newest compatible version from the system path, a CUDA toolkit or Python's
// site-packages.
func openCublasLt(driver int) (library unsafe.Pointer, name string, _ error) {
	if name := os.Getenv("DPT_LIBCUBLASLT"); name != "" {
		library, _, err := openLibrary(name)
		if err != nil {
			return nil, "", fmt.Errorf("found no cublasLt in DPT_LIBCUBLASLT: %w", err)
		}
		return library, name, nil
	}
	library, name, err := openLibrary(cublasLtNames(driver)...)
	if err != nil {
		return nil, "", fmt.Errorf("found no cublasLt (%w): run pip install nvidia-cublas-cu12, or set "+
			"DPT_LIBCUBLASLT to its path; DPT_LIBCUBLASLT=none uses slower native kernels", err)
	}
	return library, name, nil
}

// cublasLtNames returns the candidate libraries for a driver version, in order of preference.
func cublasLtNames(driver int) []string {
	versions := []string{"libcublasLt.so.12"}
	if driver >= 13000 {
		versions = []string{"libcublasLt.so.13", "libcublasLt.so.12"}
	}
	var names []string
	for _, version := range versions {
		names = append(names, version)
		for _, dir := range libraryFolders() {
			found, _ := filepath.Glob(filepath.Join(dir, version)) // the only error is a bad pattern
			names = append(names, found...)
		}
	}
	return names
}

// libraryFolders returns glob patterns for non-system directories that may hold NVIDIA libraries.
func libraryFolders() []string {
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
	if python, err := exec.LookPath("python3"); err == nil {
		prefixes = append(prefixes, filepath.Dir(filepath.Dir(python)))
		if python, err = filepath.EvalSymlinks(python); err == nil {
			prefixes = append(prefixes, filepath.Dir(filepath.Dir(python)))
		}
	}
	prefixes = append(prefixes, filepath.Join(home, ".local"), filepath.Join(home, ".pyenv", "versions", "*"),
		"/usr/local", "/usr")
	for _, prefix := range prefixes {
		if prefix != "" {
			dirs = append(dirs, filepath.Join(prefix, "lib", "python3*", "*-packages", "nvidia", "*", "lib"))
		}
	}
	return dirs
}

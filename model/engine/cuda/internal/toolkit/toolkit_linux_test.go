package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// With only the stub library, cuInit succeeds and all other functions report a missing driver.
func TestLibrary(t *testing.T) {
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("gcc is not installed")
	}

	t.Setenv("CC", "gcc")
	dir := t.TempDir()
	require.NoError(t, library(dir))
	source := filepath.Join(dir, "main.c")
	program := filepath.Join(dir, "main")

	err := os.WriteFile(source, []byte(`
int cuInit(unsigned), cuCtxSynchronize(void), cuDeviceGetCount(int *);
extern const char cuda_names[];
int main(void) {
	int n;
	if (__builtin_strcmp(cuda_names, "cuInit")) return 1;
	if (cuInit(0) != 0) return 2;
	if (cuCtxSynchronize() != 34 || cuDeviceGetCount(&n) != 34) return 3;
	return 0;
}`), 0o666)
	require.NoError(t, err)
	require.NoError(t, command("gcc", "-o", program, source, "-L"+dir, "-lcuda"))
	assert.NoError(t, command(program))

	// A second call reuses the library.
	before, err := os.Stat(filepath.Join(dir, "libcuda.a"))
	require.NoError(t, err)
	require.NoError(t, library(dir))
	after, err := os.Stat(filepath.Join(dir, "libcuda.a"))
	require.NoError(t, err, "the library was rebuilt")
	assert.True(t, after.ModTime().Equal(before.ModTime()), "the library was rebuilt")
}

// The flags in the file env lead the C compiler to the header and the library.
func TestEnvironment(t *testing.T) {
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("gcc is not installed")
	}

	t.Setenv("CC", "gcc")
	t.Chdir(t.TempDir()) // The flags cannot hold an absolute path with a space.
	require.NoError(t, write("cuda/include/cuda.h", []byte("int cuInit(unsigned);\n#define FLAGS 0\n")))
	require.NoError(t, library("cuda/lib"))
	require.NoError(t, environment("cuda"))
	require.NoError(t, write("main.c", []byte("#include <cuda.h>\nint main(void) { return cuInit(FLAGS); }\n")))

	assert.NoError(t, command("sh", "-c", ". cuda/env && gcc $CGO_CFLAGS main.c $CGO_LDFLAGS -lcuda -ldl"))
}

// gorgonia.org/cu adds -I/usr/include, which must not replace the headers of the compiler's own C library.
func TestEnvironmentPrefersTheCompilersHeaders(t *testing.T) {
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("gcc is not installed")
	}

	t.Setenv("CC", "gcc")
	t.Chdir(t.TempDir())
	require.NoError(t, environment("cuda"))
	require.NoError(t, write("sysroot/usr/include/stdlib.h", []byte("#define OWN 0\n")))
	require.NoError(t, write("main.c", []byte("#include <stdlib.h>\nint main(void) { return OWN; }\n")))

	assert.NoError(t, command("sh", "-c", ". cuda/env && gcc --sysroot=sysroot $CGO_CFLAGS -I/usr/include -c main.c"))
}

func TestUsableHeader(t *testing.T) {
	name := filepath.Join(t.TempDir(), "cuda.h")
	for text, want := range map[string]bool{
		"#define CUDA_VERSION 12000\n": true,
		"#define CUDA_VERSION 12090\n": true,
		"#define CUDA_VERSION 11080\n": false,
		"#define CUDA_VERSION 13000\n": false,
	} {
		require.NoError(t, os.WriteFile(name, []byte("/* NVIDIA */\n"+text+"typedef int CUdevice;\n"), 0o666))
		assert.Equalf(t, want, usable(name), "%q", text)
	}
	assert.False(t, usable(filepath.Join(t.TempDir(), "cuda.h")), "a missing header is usable")
}

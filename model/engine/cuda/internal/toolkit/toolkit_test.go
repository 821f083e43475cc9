package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// With only the stub library, cuInit succeeds and all other functions report a missing driver.
func TestLibrary(t *testing.T) {
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("gcc is not installed")
	}
	t.Setenv("CC", "gcc")
	dir := t.TempDir()
	if err := library(dir); err != nil {
		t.Fatal(err)
	}
	source, program := filepath.Join(dir, "main.c"), filepath.Join(dir, "main")
	if err := os.WriteFile(source, []byte(`
int cuInit(unsigned), cuCtxSynchronize(void), cuDeviceGetCount(int *);
extern const char cuda_names[];
int main(void) {
	int n;
	if (__builtin_strcmp(cuda_names, "cuInit")) return 1;
	if (cuInit(0) != 0) return 2;
	if (cuCtxSynchronize() != 34 || cuDeviceGetCount(&n) != 34) return 3;
	return 0;
}`), 0o666); err != nil {
		t.Fatal(err)
	}
	if err := command("gcc", "-o", program, source, "-L"+dir, "-lcuda"); err != nil {
		t.Fatal(err)
	}
	if err := command(program); err != nil {
		t.Error(err)
	}

	// A second call reuses the library.
	before, err := os.Stat(filepath.Join(dir, "libcuda.a"))
	if err != nil {
		t.Fatal(err)
	}
	if err := library(dir); err != nil {
		t.Fatal(err)
	}
	if after, err := os.Stat(filepath.Join(dir, "libcuda.a")); err != nil || !after.ModTime().Equal(before.ModTime()) {
		t.Errorf("the library was rebuilt: %v", err)
	}
}

func TestUsableHeader(t *testing.T) {
	name := filepath.Join(t.TempDir(), "cuda.h")
	for text, want := range map[string]bool{
		"#define CUDA_VERSION 12000\n": true,
		"#define CUDA_VERSION 12090\n": true,
		"#define CUDA_VERSION 11080\n": false,
		"#define CUDA_VERSION 13000\n": false,
	} {
		if err := os.WriteFile(name, []byte("/* NVIDIA */\n"+text+"typedef int CUdevice;\n"), 0o666); err != nil {
			t.Fatal(err)
		}
		if got := usable(name); got != want {
			t.Errorf("%q: usable %v, want %v", text, got, want)
		}
	}
	if usable(filepath.Join(t.TempDir(), "cuda.h")) {
		t.Error("a missing header is usable")
	}
}

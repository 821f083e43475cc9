//go:build cgo && linux

// Compile builds the CUDA kernel images: a cubin per architecture and a PTX fallback.
// It downloads NVRTC from PyPI, so it needs no toolkit or GPU. It prints each kernel's resource
// usage.
package main

import (
	"bytes"
	"compress/gzip"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/dptune/dpt/model/engine/cuda/internal/toolkit/wheel"
	"github.com/dptune/dpt/model/engine/cuda/kernels"
)

func main() {
	dir := flag.String("o", "model/engine/cuda/kernels/images", "write the images to `dir`")
	cache := flag.String("compiler", "bin/cuda/nvrtc", "cache the compiler in `dir`")
	flag.Parse()
	if err := run(*dir, *cache); err != nil {
		fmt.Fprintln(os.Stderr, "compile:", err)
		os.Exit(1)
	}
}

func run(dir, cache string) error {
	c, err := openCompiler(cache)
	if err != nil {
		return err
	}

	targets := []string{kernels.PTX}
	for _, a := range kernels.Architectures() {
		targets = append(targets, kernels.Cubin(a[0], a[1]))
	}

	logs := make([]string, len(targets))
	var group errgroup.Group
	group.SetLimit(runtime.GOMAXPROCS(0))

	for i, target := range targets {
		group.Go(func() error {
			image, log, err := c.compile(program(), sources(), target)
			if err != nil {
				return fmt.Errorf("%s: %w", target, err)
			}
			logs[i] = log
			return write(filepath.Join(dir, target+".gz"), image)
		})
	}

	if err := group.Wait(); err != nil {
		return err
	}
	printUsage(os.Stdout, targets, logs)
	return os.WriteFile(filepath.Join(dir, "sources.sha256"), []byte(kernels.SourcesDigest()+"\n"), 0o666)
}

// openCompiler loads NVRTC from dir, downloading it if needed.
func openCompiler(dir string) (*compiler, error) {
	dir = filepath.Join(dir, strings.ReplaceAll(kernels.Compiler, "==", "-"))
	library := filepath.Join(dir, "libnvrtc.so.12")
	if _, err := os.Stat(library); err != nil {
		// Extract the library and its builtins, but not the legacy variants.
		if err := wheel.Unpack(kernels.Compiler, `nvidia/cuda_nvrtc/lib/libnvrtc[.\-][bs]*`, dir); err != nil {
			return nil, err
		}
	}
	return open(library)
}

// program includes all kernel files. An empty kernel's name records their digest in the image.
func program() string {
	var text strings.Builder
	fmt.Fprintf(&text, "extern \"C\" __global__ void sources_%s() {}\n", kernels.SourcesDigest())
	for _, name := range kernels.Files() {
		fmt.Fprintf(&text, "#include %q\n", name)
	}
	return text.String()
}

func sources() map[string]string {
	all := map[string]string{}
	names, _ := fs.Glob(kernels.Sources, "*")
	for _, name := range names {
		text, _ := fs.ReadFile(kernels.Sources, name)
		all[name] = string(text)
	}
	return all
}

// upToDate reports whether the file holds the compressed image.
func upToDate(name string, image []byte) bool {
	compressed, err := os.ReadFile(name)
	if err != nil {
		return false
	}
	old, err := kernels.Decompress(compressed)
	return err == nil && bytes.Equal(old, image)
}

// write compresses an image. It skips unchanged images, because gzip output can differ between Go
// versions.
func write(name string, image []byte) error {
	if upToDate(name, image) {
		return nil
	}

	var compressed bytes.Buffer
	w, err := gzip.NewWriterLevel(&compressed, gzip.BestCompression)
	if err != nil {
		return err
	}
	if _, err := w.Write(image); err != nil {
		return err
	}
	if err := w.Close(); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
		return err
	}

	return os.WriteFile(name, compressed.Bytes(), 0o666)
}

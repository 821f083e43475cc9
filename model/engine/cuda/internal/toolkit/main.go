// Toolkit prepares a build with the gpu tag without requiring a CUDA toolkit, driver or GPU. It
// takes cuda.h from a local CUDA 12 toolkit or from PyPI, and builds a stub libcuda.a that loads
// the driver at run time. It updates these files:
//
//	bin/cuda/include/cuda.h
//	bin/cuda/lib/libcuda.a
//	bin/cuda/env    source this file before go build, vet or test
package main

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"

	"github.com/dptune/dpt/internal/dev/wheel"
)

// These constants pin the package that provides cuda.h and the header's digest.
const (
	runtimePackage = "nvidia-cuda-runtime-cu12==12.9.79"
	headerPattern  = "nvidia/cuda_runtime/include/cuda.h"
	headerSHA256   = "fda3285d055a9f05e40cd76352f9f073d0ab45d42fb5bb0db4bb33b0df506d28"
)

// unquotable holds the characters that a path in the file env must not have.
const unquotable = " \t\n'\"$\\`"

//go:embed libcuda/libcuda.S
var trampolines []byte

func main() {
	dir := flag.String("o", filepath.Join("bin", "cuda"), "write the files to `dir`")
	flag.Parse()
	if err := run(*dir); err != nil {
		// The presence of env indicates a complete setup.
		err = errors.Join(err, os.RemoveAll(filepath.Join(*dir, "env")))
		fmt.Fprintln(os.Stderr, "toolkit:", err)
		os.Exit(1)
	}
}

func run(dir string) error {
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" && runtime.GOARCH != "arm64" {
		return fmt.Errorf("found %s on %s, want Linux on amd64 or arm64 for the CUDA engine",
			runtime.GOOS, runtime.GOARCH)
	}

	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	if strings.ContainsAny(dir, unquotable) {
		return fmt.Errorf("directory %q has a space or quote in its name, which cgo flags do not support; build in "+
			"another directory", dir)
	}

	if err := header(filepath.Join(dir, "include")); err != nil {
		return err
	}
	if err := library(filepath.Join(dir, "lib")); err != nil {
		return err
	}

	return environment(dir)
}

// header writes cuda.h into dir.
func header(dir string) error {
	name := filepath.Join(dir, "cuda.h")
	if usable(name) {
		return nil
	}

	for _, home := range []string{os.Getenv("CUDA_HOME"), "/usr/local/cuda"} {
		if from := filepath.Join(home, "include", "cuda.h"); home != "" && usable(from) {
			text, err := os.ReadFile(from)
			if err != nil {
				return err
			}
			return write(name, text)
		}
	}

	if err := wheel.Unpack(runtimePackage, headerPattern, dir); err != nil {
		return err
	}

	text, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	if digest := sha256.Sum256(text); hex.EncodeToString(digest[:]) != headerSHA256 {
		return errors.Join(fmt.Errorf("cuda.h of %s: found SHA-256 %x, want %s", runtimePackage, digest, headerSHA256),
			os.Remove(name))
	}

	return nil
}

var cudaVersion = regexp.MustCompile(`(?m)^#define CUDA_VERSION 12\d\d\d$`)

// usable reports whether the file is a cuda.h of CUDA 12. gorgonia.org/cu does not compile with
// the signatures of CUDA 13.
func usable(name string) bool {
	text, err := os.ReadFile(name)
	return err == nil && cudaVersion.Match(text)
}

// compiler returns the command of cgo's C compiler.
func compiler() ([]string, error) {
	out, err := exec.Command("go", "env", "CC").Output()
	if err != nil {
		return nil, fmt.Errorf("go env CC: %w", err)
	}
	return strings.Fields(string(out)), nil
}

// library builds libcuda.a in dir and keeps its source to detect changes.
func library(dir string) error {
	cc, err := compiler()
	if err != nil {
		return err
	}
	name := filepath.Join(dir, "libcuda.a")
	source := filepath.Join(dir, "libcuda.S")
	text := fmt.Appendf(nil, "// Compiled by %s\n%s", strings.Join(cc, " "), trampolines)
	if old, err := os.ReadFile(source); err == nil && bytes.Equal(old, text) {
		return nil
	}

	work, err := os.MkdirTemp("", "libcuda")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)

	from := filepath.Join(work, "libcuda.S")
	object := filepath.Join(work, "libcuda.o")
	archive := filepath.Join(work, "libcuda.a")
	if err := write(from, text); err != nil {
		return err
	}
	if err := command(append(cc, "-c", from, "-o", object)...); err != nil {
		return fmt.Errorf("compile libcuda.a: %w", err)
	}
	if err := command("ar", "rcsD", archive, object); err != nil {
		return err
	}

	made, err := os.ReadFile(archive)
	if err != nil {
		return err
	}
	if err := write(name, made); err != nil {
		return err
	}

	return write(source, text)
}

// environment writes cgo variables that give these files precedence over an installed toolkit.
//
// gorgonia.org/cu also adds the system's directories with -I and -L. A compiler with a C library of its
// own, such as conda-forge's, would then mix the two, so the variables put its own first.
func environment(dir string) error {
	cc, err := compiler()
	if err != nil {
		return err
	}
	out, err := exec.Command(cc[0], append(cc[1:], "-print-file-name=libc.so")...).Output()
	if err != nil {
		return fmt.Errorf("ask %s for its C library: %w", cc[0], err)
	}
	libc := filepath.Dir(strings.TrimSpace(string(out)))
	if strings.ContainsAny(libc, unquotable) {
		return fmt.Errorf("directory %q has a space or quote in its name, which cgo flags do not support; install "+
			"the compiler in another directory", libc)
	}

	const script = `export CGO_CFLAGS="-I%s/include -idirafter /usr/include ${CGO_CFLAGS--O2 -g}"
export CGO_LDFLAGS="-L%[1]s/lib -L%s ${CGO_LDFLAGS--O2 -g}"
`
	return write(filepath.Join(dir, "env"), fmt.Appendf(nil, script, dir, libc))
}

func command(args ...string) error {
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return nil
}

// write replaces the file if its text differs, so that go build does not see a change.
func write(name string, text []byte) error {
	if old, err := os.ReadFile(name); err == nil && bytes.Equal(old, text) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
		return err
	}
	return os.WriteFile(name, text, 0o666)
}

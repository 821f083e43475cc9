//go:build cgo && linux

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/internal/dev/wheel"
	"github.com/dptune/dpt/model/engine/cuda/kernels"
)

// findAssembler returns the path of ptxas below dir, downloading it if needed.
func findAssembler(dir string) (string, error) {
	dir, err := filepath.Abs(filepath.Join(dir, strings.ReplaceAll(kernels.Assembler, "==", "-")))
	if err != nil {
		return "", err
	}

	ptxas := filepath.Join(dir, "ptxas")
	if _, err := os.Stat(ptxas); err != nil {
		if err := wheel.Unpack(kernels.Assembler, "nvidia/cuda_nvcc/bin/ptxas", dir); err != nil {
			return "", err
		}
	}
	return ptxas, os.Chmod(ptxas, 0o755)
}

// assemble returns the cubin that is called target, and the assembler's log. An additional empty
// kernel records the digest of ptx in the cubin.
func assemble(ptxas string, ptx []byte, target string) (cubin []byte, log string, _ error) {
	work, err := os.MkdirTemp("", "ptxas")
	if err != nil {
		return nil, "", err
	}
	defer os.RemoveAll(work)

	const input = "kernels.ptx"
	text := fmt.Appendf(nil, "%s\n.visible .entry %s()\n{\n\tret;\n}\n", ptx, kernels.OriginKernel(ptx))
	if err := os.WriteFile(filepath.Join(work, input), text, 0o666); err != nil {
		return nil, "", err
	}

	// The cubin records these arguments, so they must not name the temporary directory.
	architecture := strings.TrimSuffix(target, ".cubin")
	command := exec.Command(ptxas, "--verbose", "--fmad=false", "--gpu-name="+architecture, "-o", target, input)
	command.Dir = work
	out, err := command.CombinedOutput()
	if err != nil {
		return nil, "", fmt.Errorf("ptxas: %w: %s", err, out)
	}

	cubin, err = os.ReadFile(filepath.Join(work, target))
	return cubin, string(out), err
}

package kernels

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
)

// Compiler pins the NVRTC package. Other versions may produce different results.
const Compiler = "nvidia-cuda-nvrtc-cu12==12.9.86"

// Assembler pins the package of ptxas, which turns the PTX images into cubins.
const Assembler = "nvidia-cuda-nvcc-cu12==12.9.86"

// Options returns the compiler flags. Multiply-adds are fused only where the source calls fmaf.
func Options() []string { return []string{"--std=c++17", "--fmad=false"} }

// Architectures returns the compute capabilities with precompiled cubins: T4 and RTX 20 (float32
// only); A100; RTX 30 and A10; Jetson Orin; RTX 40 and L4; H100 and H200; B200; RTX 50.
func Architectures() [][2]int {
	return [][2]int{{7, 5}, {8, 0}, {8, 6}, {8, 7}, {8, 9}, {9, 0}, {10, 0}, {12, 0}}
}

// PTXOf returns the name of the PTX image that the cubin for an architecture is assembled from.
func PTXOf(major int) string {
	if major < 8 {
		return TuringPTX
	}
	return PTX
}

// OriginKernel returns the name of the empty kernel that identifies the PTX of a cubin.
func OriginKernel(ptx []byte) string { return fmt.Sprintf("ptx_%x", sha256.Sum256(ptx)) }

// SourcesDigest hashes the current sources. It equals Digest if the images are up to date.
func SourcesDigest() string {
	h := sha256.New()
	fmt.Fprintln(h, Compiler, Assembler, Options(), Architectures(), PTX, TuringPTX)
	names, err := fs.Glob(Sources, "*")
	if err != nil {
		panic(err) // The pattern is constant.
	}

	for _, name := range names {
		text, err := fs.ReadFile(Sources, name)
		if err != nil {
			panic(err) // Embedded files are always readable.
		}
		fmt.Fprintf(h, "%s %x\n", name, sha256.Sum256(text))
	}

	return fmt.Sprintf("%x", h.Sum(nil))
}

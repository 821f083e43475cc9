package adapter

import (
	"os"
	"path/filepath"

	"github.com/dptune/dpt/internal/fault"
)

const (
	// FileName is the name of the best adapter in a run's output directory.
	FileName = "adapter.safetensors"
	// FinalFileName is the name of the last adapter in a run's output directory.
	FinalFileName = "final.safetensors"
)

// InRun returns the path of the best adapter in a run's output directory, or "" if it has none.
func InRun(dir string) string {
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return ""
	}
	path := filepath.Join(dir, FileName)
	if info, err := os.Stat(path); fault.IsIO(err) || err == nil && info.Mode().IsRegular() {
		return path // A read reports an I/O error.
	}
	return ""
}

// Find returns the best adapter or fine-tuned model of a run directory, and any other path
// unchanged.
func Find(run string) string {
	if best := InRun(run); best != "" {
		return best
	}
	if best := filepath.Join(run, "model"); IsPEFT(best) {
		return best
	}
	return run
}

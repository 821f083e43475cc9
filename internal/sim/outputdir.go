package sim

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/coordinator/outputs"
)

// Outputs are real files, and the goroutines of a crashed process may still write to them. Each
// process therefore gets a new directory with a copy of its predecessor's files.

// savedFile is a file that a process has left in its output directory.
type savedFile struct {
	path string
	data []byte
}

// keepOutputs snapshots the outputs of a coordinator that has just ended. A power loss truncates an
// unsynced metrics.jsonl. world.mu must be held.
func (p *process) keepOutputs() {
	if p.isWorker() {
		return
	}
	err := filepath.WalkDir(p.out, func(path string, d fs.DirEntry, err error) error {
		var data []byte
		if err == nil && !d.IsDir() {
			data, err = os.ReadFile(path)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // The file was renamed concurrently.
		} else if err != nil || d.IsDir() {
			return err
		}
		if p.powerLost && d.Name() == "metrics.jsonl" && !isSynced(filepath.Dir(path)) {
			data = data[:p.rand("metrics").IntN(len(data)+1)]
		}
		p.left = append(p.left, savedFile{strings.TrimPrefix(path, p.out), data})
		return nil
	})
	if err != nil {
		p.world.violationLocked("%v: outputs: %v", p, err)
	}
}

// isSynced reports whether a job's metrics are on disk: the recorder syncs them before job.json
// says that the job has finished.
func isSynced(dir string) bool {
	f, err := outputs.ReadJobFile(dir)
	return err == nil && f != nil && f.Finished
}

// restoreOutputs copies the previous process's outputs into this one's directory.
func (p *process) restoreOutputs(old *process) error {
	for _, f := range old.left {
		path := filepath.Join(p.out, f.path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, f.data, 0o644); err != nil {
			return err
		}
	}
	return nil
}

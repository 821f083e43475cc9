package sim

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/coordinator/outputs"
)

// Outputs are real files. The goroutines of a crashed process still write to them, so each process
// has a directory of its own, which starts with what the one before had when it ended.

// leftFile is a file that a process has left in its output directory.
type leftFile struct {
	path string // in the directory
	data []byte
}

// keepOutputs reads the output directory of a coordinator that has just ended. A machine that has
// lost its power loses any part of metrics.jsonl that was not synced. world.mu is held.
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
			return nil // it was renamed meanwhile
		} else if err != nil || d.IsDir() {
			return err
		}
		if p.powerLost && d.Name() == "metrics.jsonl" && !isSynced(filepath.Dir(path)) {
			data = data[:p.rand("metrics").IntN(len(data)+1)]
		}
		p.left = append(p.left, leftFile{strings.TrimPrefix(path, p.out), data})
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

// restoreOutputs writes what the process before has left into this one's output directory.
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

package sim

import (
	"encoding/json"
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

		_, synced := p.synced.Load(filepath.Dir(path))
		if saysFinished(path, data) {
			if _, err := os.Stat(filepath.Join(filepath.Dir(path), "final.safetensors")); err != nil || !synced {
				p.world.violationLocked("%v: job.json says finished before the outputs are durable", p)
			}
		}
		if p.powerLost && d.Name() == "metrics.jsonl" && !synced {
			data = data[:p.rand("metrics").IntN(len(data)+1)]
		}

		p.left = append(p.left, savedFile{strings.TrimPrefix(path, p.out), data})
		return nil
	})
	if err != nil {
		p.world.violationLocked("%v: outputs: %v", p, err)
	}
}

// saysFinished reports whether a file is the job.json of a finished job.
func saysFinished(path string, data []byte) bool {
	var f outputs.JobFile
	return filepath.Base(path) == "job.json" && json.Unmarshal(data, &f) == nil && f.Finished
}

// restoreOutputs copies the previous process's outputs into this one's directory.
func (p *process) restoreOutputs(old *process) error {
	for _, f := range old.left {
		path := filepath.Join(p.out, f.path)
		if saysFinished(path, f.data) { // keepOutputs has verified this.
			p.synced.Store(filepath.Dir(path), true)
		}
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, f.data, 0o644); err != nil {
			return err
		}
	}
	return nil
}

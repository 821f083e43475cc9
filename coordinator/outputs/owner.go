package outputs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/redact"
)

// An output directory belongs to the job that its job.json names, and to one process at a time,
// which holds a lock on its metrics.jsonl.

// errInUse means that another process holds the lock.
var errInUse = errors.New("another process writes its outputs there, want a directory for each")

// resultNames are the files and directories that a job's end leaves.
var resultNames = []string{"prompt.safetensors", "final.safetensors", "adapter", "model", "final"}

// outputNames are all files and directories that a job writes.
var outputNames = append([]string{"job.json", "metrics.jsonl"}, replacedNames...)

// replacedNames are those that go when another job takes over the directory; the two others are
// written anew.
var replacedNames = append([]string{"eval.jsonl", "tensorboard", "trainer_state.json"}, resultNames...)

// OtherOwner returns the other job whose outputs an output directory holds; nil if it holds none,
// or this job's.
func OtherOwner(dir, jobID string) (*JobFile, error) {
	f, err := ReadJobFile(dir)
	if err != nil {
		return nil, fmt.Errorf("output directory: %w", err)
	}
	if f == nil || f.JobID == jobID {
		return nil, nil
	}
	return f, nil
}

// ReadJobFile reads job.json in an output directory; nil if there is none.
func ReadJobFile(dir string) (*JobFile, error) {
	path := filepath.Join(dir, "job.json")
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	f := new(JobFile)
	if err := json.Unmarshal(data, f); err != nil {
		return nil, redact.Contents(path, fmt.Errorf("%s: %w", path, err))
	}
	return f, nil
}

// takeOver makes dir the job's. It removes what a killed process has left half written and, where
// that is asked for, another job's outputs. The caller holds the lock, which is on metrics.
func takeOver(dir, jobID string, overwrite bool, metrics *os.File) error {
	other, err := OtherOwner(dir, jobID)
	switch {
	case err != nil && !overwrite:
		return err
	case other != nil && !overwrite:
		return fmt.Errorf("output directory %s holds another job's outputs (%s of %s, %s at step %d): "+
			"use another --out, or --overwrite to lose them",
			dir, other.JobID, other.Settings.Task, other.Status, other.Step)
	case err != nil || other != nil:
		for _, name := range replacedNames {
			if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
				return fmt.Errorf("output directory: %w", err)
			}
		}
		if err := metrics.Truncate(0); err != nil {
			return fmt.Errorf("output directory: %w", err)
		}
	}
	for _, name := range append([]string{""}, resultNames...) {
		if err := fsutil.RemoveTempFiles(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("output directory: %w", err)
		}
	}
	return nil
}

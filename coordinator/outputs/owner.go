package outputs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/gofrs/flock"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/model/adapter"
)

// An output directory belongs to the job named in its job.json. The process that writes to it holds
// a lock on metrics.jsonl.

// errInUse means that another process holds the lock.
var errInUse = errors.New("in use by another process; give each process its own output directory")

// lock takes an exclusive lock on an existing file, or returns errInUse. It succeeds on file
// systems that do not support locks.
func lock(path string) (*flock.Flock, error) {
	l := flock.New(path, flock.SetFlag(os.O_RDWR))
	if locked, err := l.TryLock(); err == nil && !locked {
		return l, errInUse
	}
	return l, nil
}

// Claim creates dir if necessary and reserves it for this process until release is called. A
// command must claim its output directory before it changes anything there, so that a duplicate
// command cannot disturb a running one. On file systems that cannot lock directories, such as NFS,
// Claim succeeds and only the locks of individual files apply.
func Claim(dir string) (release func(), err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("output directory: %w; choose a writable directory", err)
	}
	l := flock.New(dir, flock.SetFlag(os.O_RDONLY))
	for range 50 { // A process that was just killed may hold the lock for a moment.
		if locked, err := l.TryLock(); locked || err != nil {
			return func() { l.Close() }, nil
		}
		time.Sleep(20 * time.Millisecond)
	}
	return nil, fmt.Errorf("output directory %s: %w", dir, errInUse)
}

// resultNames are the outputs that hold trained parameters.
var resultNames = []string{adapter.FileName, adapter.LegacyFileName, "final.safetensors", "adapter", "model", "final"}

// OtherOwner returns the job.json in dir if it belongs to a different job, and nil otherwise.
func OtherOwner(dir, jobID string) (*JobFile, error) {
	f, err := ReadJobFile(dir)
	if err != nil {
		return nil, fmt.Errorf("output directory: %w", err)
	}
	if f == nil || ids.OriginalID(f.JobID) == ids.OriginalID(jobID) {
		return nil, nil
	}
	return f, nil
}

// ReadJobFile reads job.json in dir. It returns nil if the file is missing.
func ReadJobFile(dir string) (*JobFile, error) {
	path := filepath.Join(dir, "job.json")
	data, err := fsutil.ReadFile(path)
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

// HasSteps reports whether the job, whose directory is dir, has recorded a step. After a crash,
// f.Step lags behind the metrics.
func (f *JobFile) HasSteps(dir string) bool {
	info, err := os.Stat(filepath.Join(dir, "metrics.jsonl"))
	return f.Step > 0 || err != nil || info.Size() > 0
}

// ErrOtherOutputs rejects a directory that belongs to another job. The caller adds the remedy.
var ErrOtherOutputs = errors.New("holds another job's outputs")

// CheckOwner returns an error if dir holds the results of another job. One without a step has none.
func CheckOwner(dir, jobID string) error {
	other, err := OtherOwner(dir, jobID)
	if other == nil || !other.HasSteps(dir) {
		return err
	}
	return fmt.Errorf("output directory %s %w (%s, task %s, %s at step %d)",
		dir, ErrOtherOutputs, other.JobID, other.Settings.Task, other.Status, other.Step)
}

// takeOver claims dir for a job. It removes stale temporary files and another job's outputs, unless
// those have results and overwrite is not set. The caller must hold the lock.
func takeOver(dir, jobID string, overwrite bool, metrics *os.File) error {
	other, err := OtherOwner(dir, jobID)
	if fault.IsIO(err) {
		return err
	}

	if err != nil || other != nil {
		if err := CheckOwner(dir, jobID); err != nil && !overwrite {
			return err
		}
		for _, name := range job.OutputNames {
			if name == "job.json" || name == "metrics.jsonl" {
				continue // These hold the ownership and the lock.
			}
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

package sweep

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"

	"github.com/gofrs/flock"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
)

// Result is a finished run: a line of results.jsonl.
type Result struct {
	Run
	Key         string          `json:"key"`
	Parameters  int64           `json:"trainable_parameters"`
	Metrics     dataset.Metrics `json:"metrics"` // Metrics are those of the best evaluation.
	Score       float64         `json:"score"`
	BestStep    int64           `json:"best_step"`
	Steps       int64           `json:"steps"`
	Budget      int64           `json:"budget_steps"` // Budget exceeds Steps after early stopping.
	Seconds     float64         `json:"seconds"`      // Seconds is the wall time of steps and evaluations.
	JobID       string          `json:"job_id"`
	StateDigest string          `json:"state_digest"` // StateDigest identifies the final trainer state.
	Evaluations []Evaluation    `json:"evaluations"`
	Settings    *job.Spec       `json:"settings,omitempty"`
}

// Evaluation is one evaluation of a run.
type Evaluation struct {
	Step  int64   `json:"step"`
	Score float64 `json:"score"`
	Loss  float64 `json:"loss"`            // Loss is the mean over tokens.
	Probe *Probe  `json:"probe,omitempty"` // Probe is set only for the svd method.
}

// Probe holds the output of the rank probe: the numbers of positive and negative diagonal entries
// of Σ, and the rank of the prompt.
type Probe struct {
	Positive int `json:"positive"`
	Negative int `json:"negative"`
	Rank     int `json:"rank"`
}

// Headline returns the task's first metric, as in the paper's Table 1, or NaN if there is none.
func (r Result) Headline() float64 {
	if len(r.Metrics) == 0 {
		return math.NaN()
	}
	return r.Metrics[0].Value
}

// File is the name of a sweep's results in its directory.
const File = "results.jsonl"

// Results is a results file opened for appending. It is not safe for concurrent use.
type Results struct {
	path  string
	file  *os.File
	lock  *flock.Flock
	size  int64 // size is the length of the complete lines in bytes.
	byKey map[string]Result
}

// Open opens or creates the results in dir. It truncates an incomplete last line left by a crash.
// It fails if another process has the results open.
func Open(dir string) (*Results, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("sweep directory: %w", err)
	}

	path := filepath.Join(dir, File)
	file, err := owned.OpenInPlace(path, 0o644)
	if err != nil {
		return nil, fmt.Errorf("sweep results: %w", err)
	}

	lock := flock.New(path, flock.SetFlag(os.O_RDWR))
	if locked, err := lock.TryLock(); err == nil && !locked { // Some file systems have no locks.
		return nil, errors.Join(fmt.Errorf("sweep directory %s is in use by another sweep; "+
			"wait for it to end or use another directory", dir), file.Close())
	}

	list, size, err := read(path)
	if err == nil {
		err = file.Truncate(size)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("sweep results: %w", err), file.Close(), lock.Close())
	}

	r := &Results{path: path, file: file, lock: lock, size: size, byKey: map[string]Result{}}
	for _, x := range list {
		r.byKey[x.Key] = x
	}
	return r, nil
}

// Len is the number of results.
func (r *Results) Len() int { return len(r.byKey) }

// Has reports whether the run has a result.
func (r *Results) Has(run Run) bool {
	_, ok := r.byKey[run.Key()]
	return ok
}

// Add appends a result, whose Key it fills in, and makes it durable. After an error the result
// counts as not added.
func (r *Results) Add(result Result) error {
	result.Key = result.Run.Key()
	if r.Has(result.Run) {
		return fmt.Errorf("%s: run %s has a result already", r.path, result.Key)
	}

	line, err := json.Marshal(result)
	if err != nil {
		return fmt.Errorf("%s: run %s: %w", r.path, result.Key, err)
	}

	line = append(line, '\n')
	if _, err := r.file.WriteAt(line, r.size); err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", r.path, err), r.file.Truncate(r.size))
	}
	if err := r.file.Sync(); err != nil {
		return fmt.Errorf("write %s: %w", r.path, err)
	}

	r.size += int64(len(line))
	r.byKey[result.Key] = result
	return nil
}

// Close closes the file and releases its lock.
func (r *Results) Close() error { return errors.Join(r.file.Close(), r.lock.Close()) }

// Read reads dir's results in the order in which they were added.
func Read(dir string) ([]Result, error) {
	path := filepath.Join(dir, File)
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: found no %s, want a directory that dpt sweep wrote", dir, File)
	}
	list, _, err := read(path)
	return list, err
}

// read parses the complete lines of a results file and returns their size in bytes. An incomplete
// last line is ignored.
func read(path string) (list []Result, size int64, err error) {
	data, err := fsutil.ReadFile(path)
	if err != nil {
		return nil, 0, err
	}
	return parse(path, data)
}

// parse does the work of read for a file that holds data.
func parse(path string, data []byte) (list []Result, size int64, err error) {
	seen := map[string]int{}
	for n := 1; ; n++ {
		line, rest, whole := bytes.Cut(data, []byte{'\n'})
		if !whole {
			return list, size, nil
		}

		var r Result
		if err := json.Unmarshal(line, &r); err != nil {
			return nil, 0, fmt.Errorf("%s:%d: %w", path, n, err)
		}
		if r.Key != r.Run.Key() {
			return nil, 0, fmt.Errorf("%s:%d: found key %q, want %q, the run's own", path, n, r.Key, r.Run.Key())
		}

		if first, ok := seen[r.Key]; ok {
			return nil, 0, fmt.Errorf("%s:%d: run %s is on line %d already", path, n, r.Key, first)
		}

		seen[r.Key] = n
		list = append(list, r)
		size += int64(len(line)) + 1
		data = rest
	}
}

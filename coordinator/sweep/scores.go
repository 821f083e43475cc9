package sweep

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
)

// ScoresFile is the name of a file of [Scores] in a run's directory.
type ScoresFile string

const (
	// TestScores are those on rows that did not choose the run's state.
	TestScores ScoresFile = "test_scores.json"
	// ValidationScores add metrics or a tally to the run's own evaluation of its chosen state.
	ValidationScores ScoresFile = "validation_scores.json"
)

// Scores holds the scores of a run's chosen state.
type Scores struct {
	// StateDigest and AdapterStep are those of job.json. They differ once the run is extended or replaced.
	StateDigest string `json:"state_digest"`
	AdapterStep int64  `json:"adapter_step"`
	// RowsDigest identifies the rows, however the run words them; see run.Run.EvalRowsDigest.
	RowsDigest string `json:"rows_digest"`
	Examples   int    `json:"examples"`
	Sampled    bool   `json:"sampled,omitempty"` // Sampled is set if the examples are a sample of those rows.
	// Files names the files of the rows with their directory, but without the rest of their paths.
	Files []string `json:"files,omitempty"`
	// Unseen counts the examples with a label that training lacks.
	Unseen int `json:"unseen_labels,omitempty"`
	// DType is the requested one, and Numerics the class that computed the scores.
	DType    string `json:"dtype"`
	Numerics string `json:"numerics"`

	Metrics dataset.Metrics  `json:"metrics"`
	Trivial dataset.Baseline `json:"majority"`
	Tally   dataset.Tally    `json:"tally,omitempty"` // Tally is nil if the run has kept no usable one.
}

// dropUnusableTally removes a tally whose intervals would be wrong, so that dpt eval counts it again.
func (s *Scores) dropUnusableTally(r *run.Run) {
	tasks, _ := r.Spec.Tasks() // Scoring the run reports an invalid task.
	if s.Tally.SplitsPassages(tasks) {
		s.Tally = nil
	}
}

// Read returns the scores of the run r in dir. It returns nil if there are none for the
// run's current state, and an error if the file is not one of scores.
func (f ScoresFile) Read(dir string, r *run.Run) (*Scores, error) {
	path := filepath.Join(dir, string(f))
	data, err := fsutil.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}

	var s Scores
	if json.Unmarshal(data, &s) != nil || s.RowsDigest == "" || len(s.Metrics) == 0 {
		return nil, fault.Permanent(fmt.Errorf("%s does not hold scores of dpt; move it away", path))
	}
	if s.StateDigest != r.StateDigest || s.AdapterStep != r.AdapterStep {
		return nil, nil
	}
	s.dropUnusableTally(r)
	return &s, nil
}

// Write replaces the scores of the run in dir. Call Read first, which refuses a user's file.
func (f ScoresFile) Write(dir string, s *Scores) error {
	path := filepath.Join(dir, string(f))
	data, err := json.MarshalIndent(s, "", "  ")
	if err := cmp.Or(err, owned.RefuseLink(path)); err != nil {
		return err
	}
	return fsutil.WriteFileAtomic(path, append(data, '\n'))
}

// RecordedScores returns the metrics, the tally and the counts of examples that a run has recorded
// for its chosen state. They are zero if it has not evaluated that state.
func RecordedScores(r *run.Run, evaluations []outputs.EvalLine) (s Scores, _ error) {
	for _, e := range slices.Backward(evaluations) {
		if int64(e.Step) != r.AdapterStep {
			continue
		}
		var analysis job.Analysis
		err := json.Unmarshal(e.Metrics, &s.Metrics)
		if err == nil && e.Report != nil {
			err = json.Unmarshal(e.Report, &analysis)
		}
		if err != nil {
			return s, fmt.Errorf("evaluation of step %d: %w", e.Step, err)
		}

		s.Examples = int(e.Examples)
		s.Unseen = analysis.Unseen
		s.Tally = analysis.Tally
		s.dropUnusableTally(r)
		break
	}
	return s, nil
}

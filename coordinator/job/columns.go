package job

import (
	"io/fs"
	"log/slog"
	"path/filepath"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
)

// DataQuery asks for the task that some columns of the training data define.
type DataQuery struct {
	Path            string             // Path is the training file or its directory.
	Config          dataset.TaskConfig // Config is the part of the task that does not depend on the data.
	Classify        bool               // Classify makes the answers labels instead of free text.
	LabelNames      []string           // LabelNames is dataset.Inference.LabelNames.
	HasVal          bool               // HasVal is set if the job has separate validation data.
	MeasureLanguage bool               // MeasureLanguage asks for ColumnTask.ForeignShare.
}

// Split returns the directory of the data, and the name of the training file if Path is one.
func (q DataQuery) Split() (dir, file string) {
	if dataset.IsDataFile(q.Path) {
		return filepath.Dir(q.Path), filepath.Base(q.Path)
	}
	return q.Path, ""
}

// ColumnTask is the task that columns define, completed from the training data.
type ColumnTask struct {
	Config dataset.TaskConfig
	Data   string // Data is the directory or the hub.DataURL that holds the splits.
	// ForeignShare is the share of the text that does not read as English, from 0 to 1. It is measured
	// only if it has to choose the model.
	ForeignShare float64
	// NeedsHoldout keeps Config's holdout even in a job that cross-validates. It is set if an
	// ignored validation file would take the holdout's place.
	NeedsHoldout bool

	// The remaining fields are measured only if an encoder's method or budget may depend on them.
	Examples  int  // Examples counts the training examples, without the holdout.
	MeanBytes int  // MeanBytes is the mean length of their inputs.
	Validates bool // Validates is set if there is a validation split or a holdout.

	files fs.FS // files holds the splits.
}

// DataError reports that a task cannot be inferred from its training data.
type DataError struct {
	Path string // Path is the training file or its directory.
	Err  error
}

func (e *DataError) Error() string { return e.Err.Error() }
func (e *DataError) Unwrap() error { return e.Err }

// InferTask answers a query from the files in dir, which is the query's directory or its download.
// Invalid data is a *[DataError].
func InferTask(dir string, q DataQuery, logger *slog.Logger) (*ColumnTask, error) {
	fsys, err := dataset.OpenDir(dir)
	if err != nil {
		return nil, err
	}

	data, file := q.Split()
	task := &ColumnTask{Data: data, files: fsys}
	task.Config, err = dataset.InferConfig(fsys, q.Config, dataset.Inference{
		File: file, Classify: q.Classify, LabelNames: q.LabelNames, HasVal: q.HasVal, Logger: logger,
	})
	if err != nil {
		return nil, &DataError{Path: filepath.Join(dir, file), Err: AdviseChoice(err, "train")}
	}

	if q.MeasureLanguage && q.Classify {
		task.ForeignShare, err = foreignShare(fsys, task.Config)
		if err != nil {
			return nil, err
		}
	}
	task.NeedsHoldout, err = needsHoldout(fsys, task.Config)
	return task, err
}

func foreignShare(fsys fs.FS, config dataset.TaskConfig) (float64, error) {
	task, err := dataset.NewTask(config)
	if err != nil {
		return 0, err
	}
	train, err := dataset.LoadTraining(fsys, task, dataset.DPT)
	if err != nil {
		return 0, err
	}
	return train.ForeignShare(), nil
}

// Measure sets the fields that choose an encoder's method and budget. path and hasVal are those of
// the query.
func (t *ColumnTask) Measure(path string, hasVal bool) error {
	task, err := dataset.NewTask(t.Config)
	if err != nil {
		return err
	}
	train, err := dataset.LoadTraining(t.files, task, dataset.DPT)
	if err != nil {
		return &DataError{Path: path, Err: err}
	}

	const sampled = 2000
	n := min(sampled, train.Len())
	bytes := 0
	for i := range n {
		bytes += len(train.At(i * train.Len() / n).Source)
	}
	t.Examples = train.Len()
	t.MeanBytes = bytes / max(n, 1)

	found, err := dataset.HasSplit(t.files, task, "val")
	if fault.IsIO(err) { // Loading the job reports an ambiguous split.
		return err
	}
	t.Validates = found || t.Config.Holdout || hasVal
	return nil
}

// needsHoldout computes ColumnTask.NeedsHoldout.
func needsHoldout(fsys fs.FS, config dataset.TaskConfig) (bool, error) {
	if !config.Holdout {
		return false, nil
	}

	config.Holdout = false
	task, err := dataset.NewTask(config)
	if err != nil {
		return false, err
	}
	found, err := dataset.HasSplit(fsys, task, "val")
	return found || err != nil, nil // Without the holdout, an ambiguous split would be an error.
}

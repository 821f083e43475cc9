package resolver

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model/hub"
)

// ColumnTask is the task that a request's [Columns] define, completed from the training data.
type ColumnTask struct {
	Config dataset.TaskConfig
	Data   string // Data is the directory or the hub.DataURL that holds the splits.
	// ForeignShare is the share of the text that does not read as English, from 0 to 1. It is measured
	// only if it has to choose the model.
	ForeignShare float64
	// NeedsHoldout keeps Config's holdout even in a job that cross-validates. A Loader sets it if an
	// ignored validation file would take the holdout's place.
	NeedsHoldout bool

	// The remaining fields are measured only if an encoder's method or budget may depend on them.
	Examples  int  // Examples counts the training examples, without the holdout.
	MeanBytes int  // MeanBytes is the mean length of their inputs.
	Validates bool // Validates is set if there is a validation split or a holdout.

	files fs.FS // files holds the splits. It is nil unless a Loader inferred the task.
}

// DataError reports that a task cannot be inferred from its training data.
type DataError struct {
	Path string // Path is the training file or its directory.
	Err  error
}

func (e *DataError) Error() string { return e.Err.Error() }
func (e *DataError) Unwrap() error { return e.Err }

// ColumnTask returns the task that request.Columns defines. Invalid data is a *[DataError].
func (l Loader) ColumnTask(ctx context.Context, request Request) (*ColumnTask, error) {
	task, err := l.inferTask(ctx, request, false)
	if err == nil && request.Columns.Label != "" {
		err = task.measure(request)
	}
	return task, err
}

func (l Loader) inferTask(ctx context.Context, request Request, measureLanguage bool) (*ColumnTask, error) {
	if request.Task != "" || request.TaskConfigs != nil {
		return nil, errors.New("the request has both columns and a task; set the columns in the task config")
	}
	if err := request.Columns.Check(); err != nil {
		return nil, err
	}

	task := &ColumnTask{Data: request.Data}
	file := ""
	if dataset.IsDataFile(request.Data) {
		task.Data = filepath.Dir(request.Data)
		file = filepath.Base(request.Data)
	}
	dir, err := l.findData(ctx, task.Data)
	if err != nil {
		return nil, err
	}

	fsys, err := dataset.OpenDir(dir)
	if err != nil {
		return nil, err
	}

	task.files = fsys
	classifies := request.Columns.Label != ""
	task.Config, err = dataset.InferConfig(fsys, request.Columns.taskConfig(), dataset.Inference{
		File: file, Classify: classifies, HasVal: request.ValData != "", Logger: l.logger(),
	})
	if err != nil {
		return nil, &DataError{Path: filepath.Join(dir, file), Err: err}
	}

	if measureLanguage && classifies {
		task.ForeignShare, err = foreignShare(fsys, task.Config)
		if err != nil {
			return nil, err
		}
	}
	task.NeedsHoldout, err = needsHoldout(fsys, task.Config)
	return task, err
}

func (l Loader) findData(ctx context.Context, data string) (dir string, err error) {
	tasks := []string{dataset.Custom}
	if l.FindData != nil {
		return l.FindData(ctx, data, tasks)
	}
	return hub.LocateData(ctx, data, tasks, l.logger(), nil)
}

// Check returns an error unless the columns define exactly one kind of task.
func (c *Columns) Check() error {
	hasAnswer := c.Label != "" || c.Target != ""
	switch {
	case c.Messages != "" && (len(c.Text) > 0 || hasAnswer):
		return errors.New("a column of conversations holds both the input and the answer; omit the other columns")
	case c.Label != "" && c.Target != "":
		return errors.New("the request has both a label column and a target column; choose one")
	case c.Messages == "" && (len(c.Text) == 0 || !hasAnswer):
		return errors.New("the task is incomplete; name a text column, and a label column or a target column")
	}
	return nil
}

// taskConfig returns the part of the task config that does not depend on the data.
func (c *Columns) taskConfig() dataset.TaskConfig {
	return dataset.TaskConfig{
		Name:       dataset.Custom,
		Source:     sourceTemplate(c.Text),
		Answer:     c.Label + c.Target,
		TargetList: c.TargetList,
		Messages:   c.Messages,
		Completion: c.Completion,
		Dialect:    c.Dialect,
	}
}

// sourceTemplate joins the input columns. It labels them with their names if there are several.
func sourceTemplate(columns []string) string {
	if len(columns) == 1 {
		return "{" + columns[0] + "}"
	}

	var parts []string
	for _, name := range columns {
		parts = append(parts, name+": {"+name+"}")
	}
	return strings.Join(parts, " ")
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

// measure sets the fields that choose an encoder's method and budget.
func (t *ColumnTask) measure(request Request) error {
	task, err := dataset.NewTask(t.Config)
	if err != nil {
		return err
	}
	train, err := dataset.LoadTraining(t.files, task, dataset.DPT)
	if err != nil {
		return &DataError{Path: request.Data, Err: err}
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
	t.Validates = found || t.Config.Holdout || request.ValData != ""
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

package resolver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/hub"
)

// ColumnTask is the task that a request's [Columns] define, completed from the training data.
type ColumnTask = job.ColumnTask

// DataError reports that a task cannot be inferred from its training data.
type DataError = job.DataError

// InferredTasks lets the requests of a sweep share the tasks that are inferred from their data, which
// must not change meanwhile. It is not safe for concurrent use.
type InferredTasks map[string]ColumnTask

// inferTask completes the task of the request's columns. trained may be nil.
func (l Loader) inferTask(
	ctx context.Context, request Request, trained *job.SavedTask, measureLanguage bool,
) (*ColumnTask, error) {
	if request.Task != "" || request.TaskConfigs != nil {
		return nil, errors.New("the request has both columns and a task; set the columns in the task config")
	}

	if err := request.Columns.Check(); err != nil {
		return nil, err
	}

	query := job.DataQuery{
		Path:            request.Data,
		Config:          request.Columns.taskConfig(),
		Classify:        request.Columns.Label != "",
		LabelNames:      request.Columns.LabelNames,
		HasVal:          request.ValData != "",
		MeasureLanguage: measureLanguage,
	}

	inheritLists(&query.Config, trained, query.Classify)
	data, file := query.Split()
	if run := l.continued(dataset.Custom); run != nil && len(run.TaskConfigs) == 1 {
		// The run has chosen its training rows, so no other file is their rival.
		query.Config.SplitColumn = cmp.Or(query.Config.SplitColumn, run.TaskConfigs[0].SplitColumn)
		query.Config.Reading.RanksFiles = run.Reading.RanksFiles && file == ""
	}

	key := fmt.Sprintf("%#v", query)
	if known, ok := l.Inferred[key]; ok {
		return &known, nil
	}

	dir, err := l.findData(ctx, data, []string{dataset.Custom})
	if err != nil {
		return nil, err
	}
	task, err := job.InferTask(dir, query, l.logger())
	if err == nil && l.Inferred != nil {
		l.Inferred[key] = *task
	}
	return task, err
}

func (l Loader) findData(ctx context.Context, data string, tasks []string) (dir string, err error) {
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
	case c.LabelNames != nil && c.Label == "":
		return errors.New("the request has label names, but no label column; name one")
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

		SplitColumn: c.SplitColumn,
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

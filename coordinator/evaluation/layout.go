package evaluation

import (
	"os"
	"slices"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
)

// ForData returns an adapter's task as it reads the data that a command names, which is empty for a
// stream. r is the adapter's run, or nil.
//
// The task's reading options describe the files of training. Any bytes are valid in most encodings, and
// any table can be read by position, so those two options would misread another file without an error.
func ForData(task dataset.Task, r *run.Run, data string) dataset.Task {
	task = withFilesOfRun(task, r, data)
	dialect := task.Config().Dialect
	if dialect.AllExplicit().Explicit == nil {
		return task // A built-in task must remain comparable.
	}

	dialect.Encoding = ""
	if !isDataOf(r, data) {
		dialect.Columns = nil
		dialect.Borrowed = true
	}
	return task.WithDialect(dialect)
}

// withFilesOfRun gives a task the names of its run's files if data is a directory. An adapter does not
// record them, and the plain names may belong to another data set in that directory.
func withFilesOfRun(task dataset.Task, r *run.Run, data string) dataset.Task {
	if info, err := os.Stat(data); err != nil || !info.IsDir() || r == nil || r.Settings == nil {
		return task
	}
	own, err := job.ParseTasks(task.Name(), r.Settings.TaskConfigs...)
	if err != nil {
		return task // The run has no such task.
	}
	fsys, err := dataset.OpenDir(data)
	if err != nil {
		return task // Reading the split reports it.
	}
	return task.WithFilesOf(own[0], fsys)
}

// CheckDirectory returns an error if data is a directory of several data sets, and nothing says which of
// them an adapter's task means. task is the result of [ForData].
func CheckDirectory(task dataset.Task, r *run.Run, data, split string) error {
	info, err := os.Stat(data)
	if err != nil || !info.IsDir() || task.Embedded() || task.Config().Files["train"] != "" || isDataOf(r, data) {
		return nil
	}
	fsys, err := dataset.OpenDir(data)
	if err != nil {
		return err
	}
	return fault.Permanent(dataset.CheckOneDataSet(fsys, task, split))
}

// isDataOf reports whether data names the data set of a run, which may be nil, or a file of one of its splits.
func isDataOf(r *run.Run, data string) bool {
	if r == nil || r.Settings == nil {
		return false
	}
	s := r.Settings
	named, err := os.Stat(data)
	if err != nil {
		return data != "" && job.DataURL(data) == s.Data
	}

	own := []string{s.Data, s.ValData}
	for _, split := range []string{"train", "val", "test"} {
		own = append(own, s.FilesOf(split)...)
	}
	return slices.ContainsFunc(own, func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && os.SameFile(info, named)
	})
}

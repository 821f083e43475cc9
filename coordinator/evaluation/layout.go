package evaluation

import (
	"os"
	"slices"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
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
	if r == nil || r.Settings == nil || !isDataOf(*r.Settings, data) {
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

// isDataOf reports whether data names a job's data set, or a file of one of its splits.
func isDataOf(s job.Settings, data string) bool {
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

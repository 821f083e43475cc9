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

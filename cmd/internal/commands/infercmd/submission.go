package infercmd

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags/models"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
)

// checkSubmission selects the test split for --submission, and rejects the flags that would select
// other rows. The leaderboard wants a prediction for every test row, and limits the uploads.
func (f *evalFlags) checkSubmission(cmd *cli.Command) error {
	const reason = "--submission needs the whole test split"
	switch {
	case f.submission == "":
		return nil
	case cmd.Changed("split") && f.split != "test":
		return cmd.Usagef("%s; omit --split, or write split %s with --predictions FILE", reason, f.split)
	case f.limit > 0:
		return cmd.Usagef("%s; omit --limit, or write the sample with --predictions FILE", reason)
	case dataset.IsDataFile(f.data):
		return cmd.Usagef("%s; pass the directory with SuperGLUE's tasks as --data, instead of a file", reason)
	}
	f.split = "test"
	return nil
}

// diagnosticsOf returns the diagnostic sets that a submission for the tasks includes.
func (f *evalFlags) diagnosticsOf(tasks []dataset.Task) (diagnostics []dataset.Task) {
	if f.submission == "" {
		return nil
	}
	for _, task := range tasks {
		diagnostics = append(diagnostics, task.Diagnostics()...)
	}
	return diagnostics
}

// downloadDiagnostics adds the diagnostic sets to a run's data if that is on the hub, because training
// downloads only its own tasks. A failure only causes a warning, so that those can still be submitted.
func (f *evalFlags) downloadDiagnostics(
	ctx context.Context, data string, tasks []dataset.Task, logger *slog.Logger, progress io.Writer,
) {
	for _, task := range f.diagnosticsOf(tasks) {
		if _, err := models.FindData(ctx, data, []string{task.Name()}, logger, progress); err != nil {
			logger.Warn("cannot download a diagnostic set", "name", task.Title(), "reason", err)
		}
	}
}

// loadDiagnostics reads the diagnostic sets, and warns about those that the data lacks.
func (f *evalFlags) loadDiagnostics(fsys fs.FS, tasks []dataset.Task, logger *slog.Logger) ([]evalSplit, error) {
	var splits []evalSplit
	for _, task := range f.diagnosticsOf(tasks) {
		exists, err := dataset.HasSplit(fsys, task, "test")
		if err != nil {
			return nil, err
		}
		if !exists {
			logger.Warn("the data lacks a diagnostic set of the submission; put its directory beside RTE's, or pass "+
				"--data superglue", "directory", task.Dir())
			continue
		}

		split, err := f.read(fsys, task, "test")
		if err != nil {
			return nil, err
		}
		s := evalSplit{Split: split, title: "the diagnostic set " + task.Title()}
		if s.Labeled {
			s.baseline, err = s.Baseline()
			if err != nil {
				return nil, err
			}
		}
		splits = append(splits, s)
	}
	return splits, nil
}

// checkReplacement returns an error if a split would replace a file of the user, or a complete file
// of the submission with an incomplete one, and otherwise warns if it is incomplete.
func (f *evalFlags) checkReplacement(split *dataset.Split, logger *slog.Logger) error {
	placeholder, _, err := split.Submission(make([]string, len(split.Eval)))
	if err != nil {
		return fmt.Errorf("--submission: %w", err)
	}

	name := split.Task.SubmissionFile()
	if err := f.submitted().Check(name); err != nil {
		return fmt.Errorf("--submission: %w", err)
	}

	lines := countLines(placeholder)
	want := dataset.SubmissionLines()[name]
	if lines == want {
		return nil
	}
	if isComplete(f.submission, name) {
		return fmt.Errorf("--submission: the test split has %d of the leaderboard's %d rows, and would replace the "+
			"complete %s; pass the published data, or another directory",
			lines, want, filepath.Join(f.submission, name))
	}
	logger.Warn("the test split is not the published one, so the leaderboard will reject this file of the submission",
		"file", name, "rows", lines, "want", want)
	return nil
}

func countLines(data []byte) int { return bytes.Count(data, []byte("\n")) }

// isComplete reports whether a file of the submission in dir has a line for every test row.
func isComplete(dir, name string) bool {
	data, err := fsutil.ReadFile(filepath.Join(dir, name))
	return err == nil && countLines(data) == dataset.SubmissionLines()[name]
}

// writeSubmission writes a split's file for SuperGLUE's leaderboard.
func (f *evalFlags) writeSubmission(split *dataset.Split, texts []string, std cli.IO) error {
	data, invalid, err := split.Submission(texts)
	if err != nil {
		return fmt.Errorf("--submission: %w", err)
	}

	if invalid > 0 {
		const warning = "%s: %d of %d predictions are not valid labels and were replaced with the first label\n"
		if _, err := fmt.Fprintf(std.Err, warning, split.Task.SubmissionFile(), invalid, len(texts)); err != nil {
			return err
		}
	}

	name := split.Task.SubmissionFile()
	if err := f.submitted().Reserve(name); err != nil {
		return fmt.Errorf("--submission: %w", err)
	}
	if err := fsutil.WriteFileAtomic(filepath.Join(f.submission, name), data); err != nil {
		return err
	}
	return f.submitted().Seal(name)
}

func (f *evalFlags) submitted() owned.Dir { return owned.In(f.submission, "submission") }

// describeSubmission logs which of the ten files the submission still lacks. Each task usually has
// its own adapter, so several commands fill one directory.
func (f *evalFlags) describeSubmission(logger *slog.Logger) {
	names := slices.Sorted(maps.Keys(dataset.SubmissionLines()))
	missing := slices.DeleteFunc(names, func(name string) bool { return isComplete(f.submission, name) })
	if len(missing) == 0 {
		logger.Info("the submission has all ten files; zip the .jsonl files for the leaderboard", "dir", f.submission)
		return
	}
	logger.Info("the submission needs more files; evaluate their tasks with the same --submission",
		"dir", f.submission, "missing_or_incomplete", strings.Join(missing, " "))
}

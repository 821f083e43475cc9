// Package evaluation selects the rows on which a model is scored, and scores the runs of a sweep on
// their test split. Package pipeline computes the scores.
package evaluation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/pipeline"
)

// allRows is the name that results give to a whole file, which is not any particular split.
const allRows = "all"

// Config says which rows to read, and in which format. Either Data or Job must be set, unless the
// tasks have embedded data.
type Config struct {
	// Data is a data file, a directory or a dataset on the hub.
	Data string
	// Job, if set, is the job whose splits are read.
	Job *job.Settings
	// Split is train, val or test. If it is empty, it is val, or all rows of a file.
	Split string
	// Limit selects a fixed, stratified sample of that many examples. Zero selects all.
	Limit int

	Template    dataset.Template
	Instruction string // Instruction precedes each source; see job.Settings.UntunedInstruction.
	// Metrics and TargetList change the scoring of Job's tasks; see [dataset.Task.WithScoring].
	Metrics    []string
	TargetList string

	// Trained is set if an adapter is scored, so that rows which it was trained on are counted.
	Trained bool
	// Run is nil unless the adapter is in a run's directory.
	Run *run.Run
	// AllowUnlabeled accepts a split that can only be predicted.
	AllowUnlabeled bool
	// Submission, if set, adds the diagnostic sets, and is checked against all splits.
	Submission *pipeline.Submission

	// FindData downloads a dataset on the hub, and returns its directory. It defaults to [hub.LocateData].
	FindData func(ctx context.Context, data string, tasks []string) (string, error)
	// ExplainError, if set, adds a remedy to an error in the files of Data.
	ExplainError func(error) error
	// Findings collects the warnings about the data, until the caller flushes it.
	Findings *dataset.Findings
	Logger   *slog.Logger
}

// Split is a split to evaluate.
type Split struct {
	*dataset.Split
	Sampled bool              // Sampled is set if the limit has left out some examples.
	Title   string            // Title names the split in messages.
	Seen    int               // Seen counts the examples whose input the adapter was trained on.
	Trivial *dataset.Baseline // Trivial is nil unless the split is labeled.
}

func (c Config) splitName() string { return cmp.Or(c.Split, "val") }

func (c Config) findData(ctx context.Context, data string, tasks ...string) (string, error) {
	if c.FindData == nil {
		return hub.LocateData(ctx, data, tasks, c.Logger, nil)
	}
	return c.FindData(ctx, data, tasks)
}

// Load reads each task's split, and warns about whatever distorts its scores.
func (c Config) Load(ctx context.Context, tasks []dataset.Task) (splits []Split, err error) {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	var names []string
	for _, task := range slices.Concat(tasks, c.diagnosticsOf(tasks)) {
		names = append(names, task.Name())
	}

	var dir, file string
	switch {
	case c.Data == "" && c.Job != nil:
		c.downloadDiagnostics(ctx, tasks)
		dir, err = c.findData(ctx, c.Job.Data, c.Job.TaskNames()...)
	case dataset.IsDataFile(c.Data):
		dir = filepath.Dir(c.Data)
		file = filepath.Base(c.Data)
	default:
		dir, err = c.findData(ctx, job.DataURL(c.Data), names...)
	}
	if err != nil {
		return nil, err
	}

	fsys, err := dataset.OpenDir(dir)
	if err != nil {
		return nil, err
	}

	for _, task := range tasks {
		if hasValData := c.Job != nil && c.Job.ValData != ""; c.Trained && !hasValData {
			if err := CheckDirectory(task, c.Run, c.Data, c.splitName()); err != nil {
				return nil, err
			}
		}

		var split *dataset.Split
		if c.Job != nil {
			split, err = c.loadJobSplit(task)
		} else {
			split, err = c.loadSplit(fsys, file, task)
			if err != nil && c.ExplainError != nil {
				err = c.ExplainError(err)
			}
		}
		if err != nil {
			return nil, err
		}

		title := dataset.DescribeFiles(split.Files)
		wholeFile := file != "" && c.Job == nil && c.Split == ""
		switch {
		case wholeFile:
		case task.Name() == dataset.Custom:
			title = fmt.Sprintf("split %s in %s", split.Name, title)
		default:
			title = fmt.Sprintf("split %s of %s in %s", split.Name, task.Name(), title)
		}

		if !split.Labeled && !c.AllowUnlabeled {
			return nil, fmt.Errorf("%s has no labels in column %q; choose a labeled --split or another "+
				"--label-column, or pass --predictions FILE or --submission DIR", title, task.Config().Answer)
		}
		if c.Submission != nil && task.SubmissionFile() == "" {
			return nil, fmt.Errorf("--submission: task %s is not part of SuperGLUE; use --predictions FILE",
				task.Name())
		}

		if c.Run != nil && !wholeFile { // A whole file is read as a test split, which has another digest.
			s := c.Run.Spec
			sameSplit := s.Task == task.Name() && s.Template == string(split.Template) && s.EvalSplit == split.Name
			if sameSplit && s.EvalDigest != ids.Digest(split.Digest).String() {
				c.warnOfOtherRows(split.Name)
			}
		}

		sample, _ := split.Sample(c.Limit)
		s := Split{Split: sample, Title: title, Sampled: len(sample.Eval) < len(split.Eval)}
		if s.Labeled && s.Name != "train" && c.Trained {
			s.Seen = s.Overlap(trainingOf(c.Run, fsys, file, task, s.Template))
		}
		s.Warn(s.Seen, c.Findings, c.Logger)
		if s.Labeled {
			s.Trivial, err = s.Baseline()
			if err != nil {
				return nil, err
			}
		}
		splits = append(splits, s)
	}

	if c.Submission == nil {
		return splits, nil
	}
	diagnostics, err := c.loadDiagnostics(fsys, tasks)
	if err != nil {
		return nil, err
	}
	splits = append(splits, diagnostics...)
	for _, split := range splits {
		if err := c.Submission.Check(split.Split); err != nil {
			return nil, fmt.Errorf("--submission: %w", err)
		}
	}
	return splits, nil
}

// read reads a split in the format that the model gets.
func (c Config) read(fsys fs.FS, task dataset.Task, split string) (*dataset.Split, error) {
	loaded, err := dataset.Load(fsys, task.WithPrefix(c.Instruction), split, c.Template)
	return loaded, fault.Permanent(err)
}

var errCrossValidated = errors.New("the run has no validation split, because it was cross-validated and then " +
	"fitted to all examples; --report shows those scores; pass --data FILE with others, and no --split")

// crossValidated reports whether the validation split is requested of a run that has none.
func (c Config) crossValidated() bool {
	return c.Run != nil && c.Run.Spec.EvalSplit == job.CrossValidation && strings.HasPrefix(c.splitName(), "val")
}

// loadJobSplit reads a split of the job in c.Job.
func (c Config) loadJobSplit(task dataset.Task) (*dataset.Split, error) {
	if c.crossValidated() && c.Job.ValData == "" {
		return nil, errCrossValidated
	}

	s := c.Job
	own, err := job.ParseTasks(task.Name(), s.TaskConfigs...) // Adapters do not record the names of files.
	if err != nil {
		return nil, err
	}

	fsys, task, err := s.OpenSplit(own[0], c.splitName())
	if err != nil {
		return nil, err
	}
	task, err = task.WithScoring(c.Metrics, c.TargetList)
	if err != nil {
		return nil, err
	}

	split, err := c.read(fsys, task, c.splitName())
	if err != nil {
		return nil, fmt.Errorf("%w; pass the file to evaluate with --data", err)
	}
	return split, nil
}

// loadSplit reads a split of the data set in fsys or, if file is not empty, of the one to which
// the file belongs. Unless the user named the split, a file is read whole.
func (c Config) loadSplit(
	fsys fs.FS, file string, task dataset.Task,
) (*dataset.Split, error) {
	switch {
	case file == "":
		return c.read(fsys, c.preferValidationFile(fsys, task), c.splitName())
	case c.Split == "":
		return c.loadWholeFile(fsys, file, task)
	}

	isOwn := isDataOf(c.Run, c.Data)
	inFile, marker, err := task.InMarkedFile(fsys, file, !isOwn)
	if err != nil {
		return nil, fault.Permanent(fmt.Errorf("%w; omit --split to evaluate all rows of a file", err))
	}
	if c.Split == "test" && dataset.SplitOfFile(file) == "" && marker == "" && !isOwn {
		task, _ = task.WholeFile(fsys, file, "test") // Nothing says that the test rows are elsewhere.
		return c.read(fsys, task, "test")
	}

	split, err := c.read(fsys, c.preferValidationFile(fsys, inFile), c.Split)
	switch {
	case !errors.Is(err, fs.ErrNotExist):
		return split, err
	case c.crossValidated():
		return nil, errCrossValidated
	case marker != "":
		err = fmt.Errorf("%s has no examples of split %s in column %q, and %w", c.Data, c.Split, marker, err)
	}
	return nil, fmt.Errorf("%w; omit --split to evaluate all rows of a file", err)
}

// preferValidationFile returns a task that holds no rows out if its training had no validation file, but this
// other data set has one.
func (c Config) preferValidationFile(fsys fs.FS, task dataset.Task) dataset.Task {
	if !task.Config().Holdout || task.Name() != dataset.Custom || isDataOf(c.Run, c.Data) {
		return task
	}
	if found, err := dataset.HasSplit(fsys, task.WithoutHoldout(), "val"); found || err != nil {
		return task.WithoutHoldout() // Reading the split reports the error.
	}
	return task
}

// warnOfOtherRows reports that a split is not the one that the run evaluated, with the cause if that is known.
func (c Config) warnOfOtherRows(split string) {
	attrs := []any{"split", split}
	if s := c.Run.Settings; s != nil {
		if cause := run.CheckReading(*s); cause != nil {
			attrs = append(attrs, "cause", cause)
		}
	}
	c.Logger.Warn("these are not the examples that the run evaluated under this name", attrs...)
}

// loadWholeFile reads all rows of a file, or the test table of a JSON document.
func (c Config) loadWholeFile(fsys fs.FS, file string, task dataset.Task) (*dataset.Split, error) {
	task, whole := task.WholeFile(fsys, file, "test")
	split, err := c.read(fsys, task, "test")
	if err != nil || !whole {
		return split, err
	}

	named := dataset.SplitOfFile(file)
	if !split.Labeled && named != "test" {
		split = cmp.Or(c.loadEmptyTargets(fsys, file, task), split)
	}
	split.Name = named
	if named == "" || named == "train" { // Some rows of a training file may have been held out.
		split.Name = allRows
	}
	return split, nil
}

// loadEmptyTargets reads a file whose targets are all empty, which only in a test split means that
// they are unknown. It returns nil if the file has no targets.
func (c Config) loadEmptyTargets(fsys fs.FS, file string, task dataset.Task) *dataset.Split {
	task, _ = task.WholeFile(fsys, file, "val")
	split, err := c.read(fsys, task, "val")
	if err != nil || !split.Labeled {
		return nil
	}

	c.Logger.Warn("all targets are empty, so only an empty output is correct; for unlabeled rows, use dpt predict")
	return split
}

// trainingOf returns the examples that a run, which may be nil, was trained on. If they are not
// available, it returns the training split of the evaluated data, or else nil.
func trainingOf(
	run *run.Run, fsys fs.FS, file string, task dataset.Task, template dataset.Template,
) *dataset.Training {
	if run != nil && run.Settings != nil {
		if train, err := run.Settings.LoadTraining(task.Name(), template); err == nil {
			return train
		}
	}

	dialect := task.Config().Dialect
	dialect.Explicit = nil // The reading flags are binding only for the evaluated split.
	task = task.WithDialect(dialect)

	if file != "" {
		if dataset.SplitOfFile(file) == "" {
			return nil
		}
		task = task.InFile(file)
	}

	train, _ := dataset.LoadTraining(fsys, task, template)
	return train
}

// TrainingFileOf returns the training file beside a validation or test file, because that determines the
// labels and the lengths. It returns any other data unchanged, and also a file that has none.
func TrainingFileOf(data string) string {
	fsys, err := dataset.OpenDir(filepath.Dir(data))
	if err != nil || !dataset.IsDataFile(data) {
		return data
	}

	anyTask, _ := dataset.Lookup(dataset.Pairs) // Only the names of the files matter.
	files, err := dataset.FilesOf(fsys, anyTask.InFile(filepath.Base(data)), "train")
	if err != nil || filepath.Base(files[0]) == filepath.Base(data) {
		return data
	}
	return files[0]
}

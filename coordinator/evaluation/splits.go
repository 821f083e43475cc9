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
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/setting"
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
	// SplitColumn, if set, is the column that marks the splits of Data, or [dataset.NoSplitColumn].
	SplitColumn string
	// Limit selects a fixed, stratified sample of that many examples. Zero selects all.
	Limit int

	Template    dataset.Template
	Instruction string   // Instruction precedes each source; see job.Settings.UntunedInstruction.
	Metrics     []string // Metrics is only for a [Study].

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
		split, err := c.loadSplit(fsys, file, task)
		if err != nil && c.Data != "" && c.ExplainError != nil {
			return nil, c.ExplainError(err)
		} else if err != nil {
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
			s.Seen = s.Overlap(c.trainingOf(fsys, file, task, s.Template))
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

// open returns the file system and the task with which package dataset finds the split: that of c.Job, or else
// that of the data set in fsys or, if file is not empty, of the one to which the file belongs.
func (c Config) open(fsys fs.FS, file string, task dataset.Task) (fs.FS, dataset.Task, error) {
	if c.Job != nil {
		own, err := job.ParseTasks(task.Name(), c.Job.TaskConfigs...) // Adapters do not record the names of files.
		if err != nil {
			return nil, task, err
		}
		return c.Job.OpenSplit(task.WithSplitsOf(own[0]), c.splitName())
	}

	if c.Trained {
		if err := checkDirectory(task, c.Data, c.splitName()); err != nil {
			return nil, task, err
		}
	}
	task, err := task.InData(fsys, file, c.SplitColumn)
	return fsys, task, fault.Permanent(err)
}

// loadSplit reads the split of [Config.open]. Unless the user named the split, a file is read whole.
func (c Config) loadSplit(fsys fs.FS, file string, task dataset.Task) (*dataset.Split, error) {
	switch {
	case c.Job == nil && file != "" && c.Split == "":
		return c.loadWholeFile(fsys, file, task)
	case c.Job != nil && c.Job.ValData == "" && c.crossValidated():
		return nil, errCrossValidated
	}

	const remedy = "%w; to evaluate all rows of a file, pass it as --data and omit --split"
	fsys, task, err := c.open(fsys, file, task)
	if err != nil {
		return nil, setting.Errorf(remedy, err)
	}
	split, err := c.read(fsys, task, c.splitName())
	if choice := dataset.ColumnChoice(err); choice != "" {
		err = fmt.Errorf("%w; name the data with --data, and pass %s", err, choice)
	}
	if errors.Is(err, dataset.ErrAmbiguous) || errors.Is(err, fs.ErrNotExist) {
		return nil, setting.Errorf(remedy, err)
	}
	return split, err
}

// File returns the file that is the split of the directory c.Data, for a caller that reads whole files. task
// may be zero.
func (c Config) File(task dataset.Task) (string, error) {
	if task == (dataset.Task{}) {
		task, _ = dataset.Lookup(dataset.Pairs) // Only the names of the files matter.
	}
	fsys, err := dataset.OpenDir(c.Data)
	if err != nil {
		return "", err
	}
	if fsys, task, err = c.open(fsys, "", task); err != nil {
		return "", err
	}

	files, err := dataset.FilesOf(fsys, task, c.Split)
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(files[0]); err != nil || len(files) > 1 {
		return "", fmt.Errorf("its %s split is in an archive or in parts: %s", c.Split, dataset.DescribeFiles(files))
	}
	if dataset.IsPartOfFile(fsys, task, c.Split) {
		return "", fmt.Errorf("its %s split is only a part of %s", c.Split, files[0])
	}
	return files[0], nil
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

// trainingOf returns the examples that the adapter was trained on. If they are not available, it returns the
// training split of the evaluated data, or else nil.
func (c Config) trainingOf(fsys fs.FS, file string, task dataset.Task, template dataset.Template) *dataset.Training {
	jobs := []*job.Settings{c.Job}
	if c.Run != nil {
		jobs = []*job.Settings{c.Run.Settings, c.Job}
	}
	for _, s := range jobs {
		if s == nil {
			continue
		}
		if train, err := s.LoadTraining(task.Name(), template); err == nil {
			return train
		}
	}
	if file != "" && dataset.SplitOfFile(file) == "" {
		return nil
	}

	dialect := task.Config().Dialect
	dialect.Explicit = nil // The reading flags are binding only for the evaluated split.
	task, err := task.WithDialect(dialect).InData(fsys, file, c.SplitColumn)
	if err != nil {
		return nil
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

	anyTask, _ := dataset.Lookup(dataset.Pairs)                                   // Only the names of the files matter.
	anyTask, _ = anyTask.InData(fsys, filepath.Base(data), dataset.NoSplitColumn) // That reads no file.
	files, err := dataset.FilesOf(fsys, anyTask, "train")
	if err != nil || filepath.Base(files[0]) == filepath.Base(data) {
		return data
	}
	return files[0]
}

package commands

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/evaluation"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/hub"
)

// selectTasks returns the tasks to evaluate, and completes the template and the lengths. The tasks
// are those of --task, or else the adapter's, or else the one that the column flags define.
func (f *evalOptions) selectTasks(ctx context.Context, cmd *cli.Command, stderr io.Writer) ([]dataset.Task, error) {
	recorded, err := readTrainingRecord(f.adapter)
	if err != nil {
		return nil, err
	}
	f.run = recorded.run

	tasks := recorded.tasks
	switch {
	case f.valData != "" && (f.data == "" || !strings.HasPrefix(f.split, "val")):
		return nil, cmd.Usagef("--val-data is the validation split of the training data in --data; to evaluate " +
			"only this file, pass it as --data")
	case f.task != "":
		list, err := job.ReadTasks(f.task)
		if err != nil {
			return nil, err
		}
		f.data = cmp.Or(f.data, list.Dir)
		tasks = nil
		prefix := ifSet(cmd, "source-prefix", &f.sourcePrefix)
		for _, task := range list.List {
			tasks = append(tasks, recorded.inheritPrefix(task, prefix, cli.DefaultLog().Logger(stderr)))
		}
	case tasks == nil:
		return f.defineByColumns(ctx, cmd, stderr)
	case cmd.Changed("source-prefix"):
		return nil, cmd.Usagef(prefixIsRecorded)
	case f.data == "" && f.run != nil && f.run.Settings != nil && isAvailable(f.run.Settings.Data):
		f.splits = f.run.Settings
	case f.valData == "": // With that flag, --data is the training data of the tasks.
		rows := f.splitsConfig(cmd, stderr)
		tasks = rows.ForRows(tasks)
		f.splits = rows.Job
	}

	known := recorded.templateFor(tasks, f.template)
	f.template = string(known)
	flagged := slices.Clone(tasks)
	if err := f.checkData(cmd, flagged); err != nil {
		return nil, err
	}
	if known != "" && recorded.hasLengths && f.valData == "" && !cmd.Changed("source-prefix") {
		return flagged, nil
	}

	// The flags for columns, files and metrics describe only the evaluated rows, so they are not part
	// of the job, and apply to its tasks afterward.
	request := requestFor(tasks)
	request.Data = f.data
	if dataset.IsDataFile(f.data) {
		request.Data = filepath.Dir(f.data)
	} else if f.splits != nil {
		request.Data = f.splits.Data
	}

	s, err := f.resolveJob(ctx, cmd, request, stderr)
	if err != nil {
		return nil, err
	}
	if f.valData != "" {
		f.splits = &s
	}
	tasks, err = f.adopt(s, known, cli.DefaultLog().Logger(stderr))
	if err != nil {
		return nil, err
	}
	return tasks, f.checkData(cmd, tasks)
}

// defineByColumns returns the task that the column flags define, as they do for "dpt train".
func (f *evalOptions) defineByColumns(ctx context.Context, cmd *cli.Command, stderr io.Writer) ([]dataset.Task, error) {
	c := f.columns
	const remedy = "pass --data with --text-column and --label-column or --target-column, or --task with a task " +
		"config FILE.toml or one of %s"
	request := resolver.Request{Data: evaluation.TrainingFileOf(f.data)}
	names, _ := dataset.Columns(request.Data, dataset.Dialect{}) // Resolving the job reports an invalid file.
	messages, completion := dataset.ConversationColumns(names)

	namesColumn := c.Text != nil || c.Label != "" || c.Target != "" || c.Messages != ""
	definesTask := f.data != "" && (namesColumn || messages != "")
	switch {
	case !definesTask && f.adapter != "":
		return nil, cmd.Usagef("--task is missing and %s does not record its task; "+remedy,
			f.adapter, strings.Join(dataset.Tasks(), ", "))
	case !definesTask:
		return nil, cmd.Usagef("--task is missing; pass a run directory as RUN, or "+remedy,
			strings.Join(dataset.Tasks(), ", "))
	case f.model == "":
		return nil, cmd.Usagef("--model is missing; pass the model to evaluate, or a run directory as RUN")
	}

	request.Columns = new(c.Columns)
	request.Columns.Dialect = c.reading.Apply(cmd, dataset.Dialect{})
	if !namesColumn {
		request.Columns.Messages = messages
		request.Columns.Completion = completion
	}
	if err := request.Columns.Check(); err != nil {
		return nil, cmd.Usagef("%s", err)
	}

	// A named file is evaluated whole, so it needs no validation split of its own.
	isWhole := dataset.IsDataFile(f.data) && f.valData == "" && !cmd.Changed("split")
	if isWhole && request.Data == f.data {
		request.ValData = f.data
	}

	// The validation split of training data is that of its job, so that the score is that of the job's baseline.
	// Any other rows need the job only for its labels and lengths, which no split column may prevent.
	isTraining := request.Data == f.data && slices.Contains([]string{"", "train"}, dataset.SplitOfFile(f.data))
	usesJob := f.valData != "" || !isWhole && isTraining && f.split != "test"
	request.Columns.SplitColumn = ""
	if usesJob || c.SplitColumn == dataset.NoSplitColumn {
		request.Columns.SplitColumn = c.SplitColumn
	}
	s, err := f.resolveJob(ctx, cmd, request, stderr)
	if errors.Is(err, dataset.ErrAmbiguous) && !usesJob {
		request.Columns.SplitColumn = dataset.NoSplitColumn
		s, err = f.resolveJob(ctx, cmd, request, stderr)
	}
	if err != nil {
		return nil, err
	}
	logger := cli.DefaultLog().Logger(stderr)
	tasks, err := f.adopt(s, dataset.Template(f.template), logger)
	if err != nil {
		return nil, err
	}

	tasks[0], err = f.withScoring(tasks[0])
	if err != nil {
		return nil, cmd.Usagef("%s", flags.NameInError(err))
	}

	if config := tasks[0].Config(); f.valData != "" || usesJob && config.Holdout {
		f.splits = &s
		return tasks, nil
	}
	return []dataset.Task{tasks[0].WithSplitsOf(dataset.Task{})}, nil
}

// isAvailable reports whether a run's data is on this machine or on the hub.
func isAvailable(data string) bool { return hub.IsDataURL(data) || cli.Existing(data) == nil }

// resolveJob is like resolve, with the flags that only this command has.
func (f *evalOptions) resolveJob(
	ctx context.Context, cmd *cli.Command, request resolver.Request, stderr io.Writer,
) (job.Settings, error) {
	request.ValData = cmp.Or(f.valData, request.ValData)
	request.Template = f.template
	request.SourcePrefix = ifSet(cmd, "source-prefix", &f.sourcePrefix)
	return f.resolve(ctx, cmd, request, stderr)
}

// adopt takes the defaults from a job, and returns its tasks.
func (f *evalOptions) adopt(s job.Settings, known dataset.Template, logger *slog.Logger) ([]dataset.Task, error) {
	tasks, err := job.ParseTasks(s.Task, s.TaskConfigs...)
	if err != nil {
		return nil, err
	}

	template, instruction := f.formatOf(s, tasks, known, logger)
	f.template = string(template)
	f.instruction = instruction
	return tasks, f.useDefaults(s, logger)
}

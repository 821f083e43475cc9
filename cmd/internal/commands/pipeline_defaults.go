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
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/tiny"
)

// This file supplies the values that neither a flag nor an adapter sets. They are those of the job
// that "dpt train" would run with the same flags, because a base model that is scored with another
// template or length is no baseline for that job: T5-Small scores 76.8 on CB in training's format,
// and 16.1 with digits as labels.

// requestFor returns the request of a job on the given tasks.
func requestFor(tasks []dataset.Task) resolver.Request {
	var request resolver.Request
	var names []string
	for _, task := range tasks {
		names = append(names, task.Name())
		if !task.Embedded() {
			request.TaskConfigs = append(request.TaskConfigs, task.Config())
		}
	}
	request.Task = strings.Join(names, ",")
	return request
}

// recipeFor returns the recipe of a command that reads no data set. Training would take missing
// data for the embedded toy data, whatever the model.
func recipeFor(model string) string {
	if model == "" || model == tiny.Name {
		return resolver.Demo
	}
	return resolver.Standard
}

// resolve completes a request from the flags, and returns the settings of its job.
func (f *pipelineFlags) resolve(
	ctx context.Context, cmd *cli.Command, request resolver.Request, stderr io.Writer,
) (job.Settings, error) {
	logger := cli.DefaultLog().Logger(stderr)
	var err error
	request.Model, err = f.findModel(ctx, logger, stderr)
	if err != nil {
		return job.Settings{}, err
	}

	request.Tokenizer = f.tokenizer
	request.MaxSourceLength = f.maxSource
	request.MaxTargetLength = f.maxTarget
	loader := resolver.Loader{
		Logger:      logger,
		OnlyReads:   true,
		ScoresModel: f.adapter == "",
		WarnUnused:  func(_, _ string) {}, // Inference may use what training does not.
		FindData: func(ctx context.Context, data string, tasks []string) (string, error) {
			return flags.FindData(ctx, data, tasks, logger, stderr)
		},
	}

	resolved, err := loader.Load(ctx, request)
	if invalid, ok := errors.AsType[*job.SettingError](err); ok {
		return job.Settings{}, cmd.Usagef("--%s", invalid) // Settings have the same names as their flags.
	}
	if _, invalid := errors.AsType[*resolver.DataError](err); invalid {
		err = fault.Permanent(flags.NameInError(err))
	}
	if err != nil {
		return job.Settings{}, flags.NameInError(err)
	}
	s := resolved.Settings
	s.Data, err = loader.FindData(ctx, s.Data, s.TaskNames())
	return s, err
}

// useDefaults makes the pipeline encode examples as a job does, unless a flag or the adapter says
// otherwise.
func (f *pipelineFlags) useDefaults(s job.Settings, logger *slog.Logger) error {
	encoder, err := job.FitEncoder(s, logger)
	if err != nil {
		return fault.Permanent(err) // It reads only local files.
	}

	f.defaults = pipeline.Lengths{Source: encoder.MaxSource, Target: encoder.MaxTarget}
	if f.adapter == "" {
		f.fitted = encoder.Tokenizer
	}
	return nil
}

// textDefaults returns the default lengths for plain text. They are zero for an encoder, whose
// adapters have a head and therefore their metadata.
func (f *pipelineFlags) textDefaults(ctx context.Context) pipeline.Lengths {
	request := resolver.Request{Model: f.model, Recipe: recipeFor(f.model), Task: dataset.Pairs}
	s, err := resolver.Load(ctx, request, nil)
	if err != nil { // Opening the model reports one that is invalid.
		return pipeline.Lengths{}
	}
	return pipeline.Lengths{Source: s.MaxSourceLength, Target: s.MaxTargetLength}
}

// trainingRecord holds what an adapter's metadata says about its inputs. The zero value is a base model's.
type trainingRecord struct {
	run        *run.Run // run is nil unless the adapter is in a run's directory.
	tasks      []dataset.Task
	template   dataset.Template // template is empty if it is not recorded.
	hasLengths bool
}

// readTrainingRecord reads the record of the adapter at path, which may be empty.
func readTrainingRecord(path string) (trainingRecord, error) {
	if path == "" {
		return trainingRecord{}, nil
	}
	saved, err := adapter.Read(path)
	if err != nil {
		return trainingRecord{}, err
	}

	metadata := saved.Metadata
	tasks, _, err := dataset.DescribedTasks(metadata)
	itsRun, _ := run.Open(runDirOf(path)) // An adapter need not be in a run's directory.
	return trainingRecord{
		run:        itsRun,
		tasks:      tasks,
		template:   dataset.Template(metadata[dataset.TemplateKey]),
		hasLengths: metadata["max_source_length"] != "" && metadata["max_target_length"] != "",
	}, err
}

// runDirOf returns the directory that holds an adapter. A shell completes "RUN/adapter" with a slash.
func runDirOf(path string) string { return filepath.Dir(filepath.Clean(path)) }

// inheritPrefix gives a task config the prefix that completed it in training, as --init does, unless the
// user has chosen one. It warns if the source still differs from that of the recorded task of its name.
func (r trainingRecord) inheritPrefix(task dataset.Task, chosen *string, logger *slog.Logger) dataset.Task {
	i := slices.IndexFunc(r.tasks, func(t dataset.Task) bool { return t.Name() == task.Name() })
	if i < 0 {
		return task
	}

	trained := r.tasks[i].Config().Source
	prefix, isRest := dataset.PrefixOver(trained, task.Config().Source)
	if isRest && chosen == nil {
		return task.WithPrefix(prefix)
	}
	if !isRest || *chosen != prefix {
		logger.Warn("the adapter was trained with another source; omit --task to use that one",
			"source", task.WithPrefix(*cmp.Or(chosen, new(""))).Config().Source, "trained", trained)
	}
	return task
}

// templateFor returns the chosen template, or else the recorded one if all the tasks have it, or
// "".
func (r trainingRecord) templateFor(tasks []dataset.Task, chosen string) dataset.Template {
	if chosen == "" && job.AllHaveTemplate(tasks, r.template) {
		return r.template
	}
	return dataset.Template(chosen)
}

// formatOf returns the template with which a job's tasks are given to the model, and a text to put
// before each source. known is the result of templateFor. A base model gets the format of the job's
// untuned baseline. An adapter gets that of the job, with a warning if that is only a guess.
func (f *pipelineFlags) formatOf(
	s job.Settings, tasks []dataset.Task, known dataset.Template, logger *slog.Logger,
) (template dataset.Template, instruction string) {
	if f.adapter == "" {
		template = cmp.Or(known, s.UntunedTemplate(tasks, dataset.Template(s.Template)))
		return template, s.UntunedInstruction(tasks, template)
	}

	hasChoice := func(task dataset.Task) bool { return len(task.Templates()) > 1 }
	if known == "" && slices.ContainsFunc(tasks, hasChoice) {
		logger.Warn("the adapter records no template for the task, so that of a default job is used; "+
			"pass --template if it was trained with another", "adapter", f.adapter, "template", s.Template)
	}
	return cmp.Or(known, dataset.Template(s.Template)), ""
}

// prefixIsRecorded is the usage error for --source-prefix beside a task that an adapter records.
const prefixIsRecorded = "the adapter's task already includes the prefix of its training; omit --source-prefix"

package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/pipeline"
)

// bindFields adds a flag for each task field. It must find the task in args before they are parsed.
func (f *predictOptions) bindFields(cmd *cli.Command, args []string) error {
	run := cmp.Or(flagValue(args, "adapter"), flagValue(args, "prompt"))
	if run == "" && len(args) > 0 && hub.IsRemote(args[0]) {
		run = args[0]
	}

	if run != "" {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		var err error
		run, err = flags.FindRun(ctx, run, io.Discard)
		if err != nil {
			return err
		}
	}

	// RUN is the first argument that names an adapter, or else a model that records its task.
	model := flagValue(args, "model")
	others := slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return arg == model })
	for _, arg := range append(others, model) {
		path := adapter.Find(arg)
		if run != "" || flags.CheckAdapter(path) != nil {
			continue
		}
		if _, err := adapter.Read(path); err == nil {
			run = path
		}
	}

	if flags.CheckAdapter(run) != nil {
		run = "" // Parsing reports it.
	}
	recorded, err := readTrainingRecord(run)
	if err != nil {
		return err
	}
	task, _, err := recorded.findTask(flagValue(args, "task"))
	if err != nil || task == (dataset.Task{}) {
		return err
	}

	// The template may depend on the model, so resolveInput rejects the fields that it does not use.
	var fields []string
	for _, template := range task.Templates() {
		names, _ := task.Fields(template) // The task has this template.
		fields = append(fields, names...)
	}

	for _, name := range fields {
		if cmd.Has(name) || strings.ContainsAny(name, " =") || strings.HasPrefix(name, "-") {
			continue // The field can still be set through JSON or interactively.
		}
		value := new(string)
		f.fields[name] = value
		g := cmd.Group("Fields of task " + task.Name())
		g.String(value, name, "set this field to `TEXT`").DefaultText("none")
	}

	return nil
}

// flagValue returns the last value of a flag in unparsed arguments, or "".
func flagValue(args []string, name string) (value string) {
	for i, a := range args {
		if a == "--" {
			break
		}
		if v, ok := strings.CutPrefix(a, "--"+name+"="); ok {
			value = v
		} else if a == "--"+name && i+1 < len(args) {
			value = args[i+1]
		}
	}
	return value
}

// findTask returns the task that --task names, preferring the config that the adapter records, and
// the default directory of its data. Without a name, it returns the adapter's first task, if any.
func (r trainingRecord) findTask(name string) (task dataset.Task, dir string, err error) {
	for _, task := range r.tasks {
		if name == "" || task.Name() == name {
			return task, "", nil
		}
	}
	if name == "" {
		return task, "", nil
	}

	list, err := job.ReadTasks(name)
	if err != nil {
		return task, "", fmt.Errorf("--task: %w", err)
	}
	return list.List[0], list.Dir, nil
}

// loadSchema returns the task and the template, and completes the lengths.
func (f *predictOptions) loadSchema(ctx context.Context, cmd *cli.Command, stderr io.Writer) (*pipeline.Schema, error) {
	recorded, err := readTrainingRecord(f.adapter)
	if err != nil {
		return nil, err
	}
	task, dir, err := recorded.findTask(f.task)
	if err != nil {
		return nil, err
	}

	f.isRecorded = slices.Contains(recorded.tasks, task)
	f.itsRun = recorded.run

	hasTask := task != dataset.Task{}
	switch {
	case !hasTask && f.template != "":
		return nil, errors.New("--template requires --task or an adapter that records its task")
	case !hasTask && f.sourcePrefix == "":
		return &pipeline.Schema{}, nil
	case !hasTask:
		task, err = dataset.NewTask(dataset.TaskConfig{Name: dataset.Custom, Source: "{text}", Answer: "target"})
		if err != nil {
			return nil, err
		}
	case cmd.Changed("source-prefix") && f.isRecorded:
		return nil, cmd.Usagef(prefixIsRecorded)
	}

	logger := cli.DefaultLog().Logger(stderr)
	task = recorded.inheritPrefix(task, ifSet(cmd, "source-prefix", &f.sourcePrefix), logger)
	tasks := []dataset.Task{task}
	known := recorded.templateFor(tasks, f.template)
	if known != "" && recorded.hasLengths && f.sourcePrefix == "" {
		return pipeline.NewSchema(task, known)
	}

	request := requestFor(tasks)
	request.Data = dir
	request.Recipe = recipeFor(f.model)
	request.Template = string(known)
	request.SourcePrefix = ifSet(cmd, "source-prefix", &f.sourcePrefix)
	s, err := f.resolve(ctx, cmd, request, stderr)
	if err != nil {
		return nil, err
	}

	if err := f.useDefaults(s, logger); err != nil {
		return nil, err
	}
	template, instruction := f.formatOf(s, tasks, known, logger)
	return pipeline.NewSchema(task.WithPrefix(instruction+f.sourcePrefix), template)
}

// givenFields returns the fields set by flags, or nil.
func (f *predictOptions) givenFields(cmd *cli.Command) map[string]string {
	var row map[string]string
	for name, value := range f.fields {
		if cmd.Changed(name) {
			if row == nil {
				row = map[string]string{}
			}
			row[name] = *value
		}
	}
	return row
}

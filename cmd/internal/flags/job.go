package flags

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/hub"
)

// Job holds the flags that are bound to a request for a job.
type Job struct {
	// Continued is passed to [resolver.Loader].
	Continued func(task string) *job.Settings
	// Inferred is passed to [resolver.Loader].
	Inferred resolver.InferredTasks
	// OnlyReads is passed to [resolver.Loader].
	OnlyReads bool

	cmd     *cli.Command
	request resolver.Request
	groups  []*cli.Group
	columns columnFlags
	// optionals copy the flags whose zero value is a valid choice to the request, if they were set.
	optionals []func()
}

// BindJob binds all job flags.
func BindJob(cmd *cli.Command) *Job {
	f := &Job{cmd: cmd}
	for i, group := range f.request.Declare() {
		g := f.group(group.Title)
		for _, s := range group.Settings {
			if s.Name == "recipe" && cmd.Has("preset") {
				s.Default = "paper if a preset trains T5 on SuperGLUE, and otherwise as in dpt train"
			}
			if cmd.Has(s.Name) { // A sweep's --shots takes a list.
				continue
			}

			flag := f.bind(g, s).DefaultText(s.Default).AcceptURLs(s.URLPrefix)
			if s.Alias != "" {
				flag.Alias(s.Alias)
			}
			switch s.Name {
			case "task":
				flag.CompleteItems(dataset.Tasks()...)
			case "metrics":
				flag.CompleteItems(dataset.MetricNames()...)
			}
		}
		if i == 0 { // The help lists the columns beside the data.
			f.bindColumns()
		}
	}

	for name, advice := range hints {
		if !cmd.Has(name) {
			cmd.Hint(name, advice)
		}
	}
	return f
}

// bind defines the flag of a setting.
func (f *Job) bind(g *cli.Group, s resolver.Setting) *cli.Flag {
	switch field := s.Field.(type) {
	case *string:
		if s.Values != nil {
			return g.Choice(field, s.Name, s.Help, s.Values...)
		}
		return g.String(field, s.Name, s.Help, textChecks(s)...)
	case *[]string:
		return g.Strings(field, s.Name, s.Help, textChecks(s)...)
	case *int:
		return g.Int(field, s.Name, s.Help, numberCheck[int](s))
	case *int64:
		return g.Int64(field, s.Name, s.Help, numberCheck[int64](s))
	case *float64:
		return g.Float(field, s.Name, s.Help, numberCheck[float64](s))
	case **string:
		return g.String(optional(f, s.Name, field), s.Name, s.Help)
	case **bool:
		return g.Bool(optional(f, s.Name, field), s.Name, s.Help)
	case **int:
		return g.Int(optional(f, s.Name, field), s.Name, s.Help)
	case **int64:
		return g.Int64(optional(f, s.Name, field), s.Name, s.Help)
	case **uint64:
		return g.Uint64(optional(f, s.Name, field), s.Name, s.Help)
	case **float64:
		return g.Float(optional(f, s.Name, field), s.Name, s.Help)
	}
	panic(fmt.Sprintf("flags: setting %s has the unsupported type %T", s.Name, s.Field))
}

func textChecks(s resolver.Setting) []cli.Check[string] {
	switch {
	case s.Name == "task":
		return []cli.Check[string]{CheckTasks}
	case s.NotZero:
		return []cli.Check[string]{cli.NotEmpty}
	}
	return nil
}

func numberCheck[T int | int64 | float64](s resolver.Setting) cli.Check[T] {
	return func(value T) error {
		if s.NotZero && value == 0 {
			return errors.New("want a positive number")
		}
		return nil
	}
}

func (f *Job) group(title string) *cli.Group {
	g := f.cmd.Group(title)
	f.groups = append(f.groups, g)
	return g
}

// optional returns the variable for the flag with the given name. If the flag is set, choice points to
// that variable.
func optional[T any](f *Job, name string, choice **T) *T {
	variable := new(T)
	f.optionals = append(f.optionals, func() {
		if f.cmd.Changed(name) {
			*choice = variable
		}
	})
	return variable
}

// FindJobData replaces a dataset and an initial adapter on the hub with their local paths, downloading them
// if necessary.
func FindJobData(ctx context.Context, s *job.Settings, log *slog.Logger, w io.Writer) (err error) {
	s.Data, err = FindData(ctx, s.Data, s.TaskNames(), log, w)
	if err == nil && hub.IsRemote(s.Init) {
		s.Init, err = FindRun(ctx, s.Init, w)
	}
	return err
}

// FindJobFiles is like FindJobData, but also finds the model.
func FindJobFiles(ctx context.Context, s *job.Settings, log *slog.Logger, w io.Writer) (err error) {
	if err := FindJobData(ctx, s, log, w); err != nil {
		return err
	}
	s.Model, err = FindModel(ctx, s.Model, log, w)
	return err
}

// Names returns the names of all job flags.
func (f *Job) Names() (names []string) {
	for _, g := range f.groups {
		names = append(names, g.Names()...)
	}
	return names
}

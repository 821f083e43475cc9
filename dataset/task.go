package dataset

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
)

// Task converts rows to model inputs and scores predictions. Use Lookup for a built-in task or
// NewTask for a TaskConfig; the zero Task is invalid. Built-in tasks are comparable with ==.
type Task struct {
	spec *spec
}

// spec is a compiled TaskConfig. It is immutable.
type spec struct {
	TaskConfig
	superGLUE  bool // SuperGLUE tasks check field types strictly.
	diagnostic bool // diagnostic is set for the tasks of Diagnostics.
	allTables  bool // allTables reads all splits of a JSON document as one.
	// namedFile is the file in the root from which the splits are found. It defaults to the training file.
	namedFile string
	// marked is the column that marks the splits of that file, if [Task.InData] has found one.
	marked     *markedColumn
	rules      rule
	labelIndex labelIndex
	metrics    []metric
	templates  map[Template]*compiledTemplate
}

// compiledTemplate is a parsed TemplateConfig.
type compiledTemplate struct {
	source  pattern
	targets []string
	classes map[string]int // classes is the inverse of targets.
}

// rule customizes a task beyond what its config can express. Nil fields use the default behavior.
type rule struct {
	// parse adds the examples of one row to b, recording any error in o.
	parse func(b *builder, o rows.Object)
	// check validates a row before it is parsed, recording any error in o.
	check func(o rows.Object)
	// fields lists the fields required for inference. The default is those of the template.
	fields []string
	// classOf returns the class of a prediction, or -1.
	classOf func(e Example, prediction string) int
	// guesses returns the constant predictions that Baseline compares.
	guesses func(s *Split) [][]string
}

// rules holds the valid values of TaskConfig.Rules.
var rules = map[string]rule{
	"copa":    {check: checkQuestion},
	"multirc": {parse: parseMultiRC},
	"record":  {parse: parseReCoRD},
	"wic":     {check: checkSpans},
	"wsc": {
		parse:   parseWSC,
		fields:  []string{"text", "span2_text", "span2_index"},
		classOf: func(e Example, prediction string) int { return predictsReferent(prediction, e.Target) },
		guesses: guessNouns,
	},
}

// Name is the task's name in lower case, or "" for the zero Task.
func (t Task) Name() string {
	if t.spec == nil {
		return ""
	}
	return t.spec.Name
}

// String returns the task's name.
func (t Task) String() string { return t.Name() }

// Title is the task's name as tables print it, such as "ReCoRD", or "" for the zero Task.
func (t Task) Title() string {
	if t.spec == nil {
		return ""
	}
	if t.spec.TaskConfig.Title != "" {
		return t.spec.TaskConfig.Title
	}
	return t.spec.Name
}

// Config returns the task's config. The caller must not modify it.
func (t Task) Config() TaskConfig {
	if t.spec == nil {
		return TaskConfig{}
	}
	return t.spec.TaskConfig
}

// Embedded reports whether the task is built in.
func (t Task) Embedded() bool { return t.spec != nil && registry[t.spec.Name] == t.spec }

// Heading returns the task's column heading in the paper's tables, such as "ReCoRD F1".
func (t Task) Heading() string {
	if t.spec == nil {
		return ""
	}
	return t.Title() + " " + t.spec.metrics[0].heading
}

// Dir is the name of the task's directory as SuperGLUE publishes it. It equals Title.
func (t Task) Dir() string { return t.Title() }

// Templates lists the names of the task's templates, with the default first.
func (t Task) Templates() []Template {
	if t.spec == nil {
		return nil
	}
	return append([]Template{DPT}, slices.Sorted(maps.Keys(t.spec.TaskConfig.Templates))...)
}

// template validates a template name. An empty name selects the default.
func (t Task) template(name Template) (Template, error) {
	if name == "" {
		name = DPT
	}

	if _, ok := t.spec.templates[name]; !ok {
		var names []string
		for _, n := range t.Templates() {
			names = append(names, string(n))
		}
		return "", fmt.Errorf("%s has no template %q, want one of %s",
			TaskPhrase(t.Name()), name, strings.Join(names, ", "))
	}

	return name, nil
}

// Labels returns the target text of each class under tmpl, in class order. It returns nil if
// targets are free text, as for ReCoRD and WSC.
func (t Task) Labels(tmpl Template) []string {
	if t.spec == nil {
		return nil
	}
	return slices.Clone(t.spec.labels(tmpl))
}

// TruncatesEnd reports whether a long source loses its end instead of part of its longest field.
// That is the rule of the DPT authors' code, so it applies to their SuperGLUE templates.
func (t Task) TruncatesEnd(tmpl Template) bool {
	return t.spec != nil && t.spec.superGLUE && tmpl != T5 && tmpl != Record
}

// LabelNames returns the display name of each class, in class order.
func (t Task) LabelNames() []string {
	if t.spec == nil {
		return nil
	}
	var names []string
	for _, l := range t.spec.TaskConfig.Labels {
		names = append(names, l.Name)
	}
	return names
}

// Metrics lists the names of the task's metrics in the order in which Split.Score gives them.
func (t Task) Metrics() []string {
	if t.spec == nil {
		return nil
	}
	return slices.Clone(t.spec.TaskConfig.Metrics)
}

// classifies reports whether predictions map to classes. This includes WSC, where the model
// generates a noun.
func (s *spec) classifies() bool { return len(s.TaskConfig.Labels) > 0 || s.rules.classOf != nil }

// labels is Labels without the copy.
func (s *spec) labels(tmpl Template) []string {
	if w := s.templates[tmpl]; w != nil && len(w.targets) > 0 {
		return w.targets
	}
	return nil
}

// targetClass returns the class that has a target under tmpl, or -1.
func (s *spec) targetClass(tmpl Template, target string) int {
	if w := s.templates[tmpl]; w != nil {
		if class, ok := w.classes[target]; ok {
			return class
		}
	}
	return -1
}

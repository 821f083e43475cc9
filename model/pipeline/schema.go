package pipeline

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset"
)

// Schema is how a prompt is asked. The zero Form takes texts only.
type Schema struct {
	Task     dataset.Task // the zero Task: texts only
	Template dataset.Template
	Fields   []string // that a row needs, in the order of the text
	Labels   []string // what people call the classes; nil if answers are free text
	targets  []string // what the model writes for each
}

// NewSchema returns the form of one of some tasks in a template.
func NewSchema(task dataset.Task, template dataset.Template) (*Schema, error) {
	schema := &Schema{Task: task, Template: template, Labels: task.LabelNames(), targets: task.Labels(template)}
	if len(schema.targets) != len(schema.Labels) || len(schema.targets) == 0 {
		schema.Labels, schema.targets = nil, nil
	}
	var err error
	schema.Fields, err = task.Fields(template)
	return schema, err
}

// SchemaFromMetadata returns the form of a prompt by its metadata. name chooses one of several tasks; without
// it, it is the first. A prompt that names no task takes texts only.
func SchemaFromMetadata(metadata map[string]string, name string) (*Schema, error) {
	tasks, template, err := dataset.DescribedTasks(metadata)
	if err != nil {
		return nil, err
	}
	if len(tasks) == 0 && name == "" {
		return &Schema{}, nil
	}
	if name == "" {
		return NewSchema(tasks[0], template)
	}
	i := slices.IndexFunc(tasks, func(t dataset.Task) bool { return t.Name() == name })
	if i < 0 {
		var names []string
		for _, t := range tasks {
			names = append(names, t.Name())
		}
		if names == nil {
			names = []string{"none, for it names no task"}
		}
		return nil, fmt.Errorf("found task %q, want one of the prompt's: %s", name, strings.Join(names, ", "))
	}
	return NewSchema(tasks[i], template)
}

// fieldList says what a row needs, for errors.
func (schema *Schema) fieldList() string {
	if len(schema.Fields) == 0 {
		return `a text, or an object with the string "source"`
	}
	return fmt.Sprintf(`a text, an object with the string "source", or one with the fields of task %s: %s`,
		schema.Task.Name(), strings.Join(schema.Fields, ", "))
}

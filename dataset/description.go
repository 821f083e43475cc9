package dataset

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"

	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/redact"
)

// Description is all that makes a task: how a row of data becomes a pair of texts, and how answers
// are judged. SuperGLUE's tasks are descriptions too, in the directory tasks. A file holds one in
// TOML, a trained prompt in JSON, with the same names.
type Description struct {
	// Name tells the task from others: letters, digits, "-" and "_". Flags and results use it.
	Name string `toml:"name" json:"name"`
	// Title is the name for tables, and that of the task's directory; "" is Name.
	Title string `toml:"title" json:"title,omitempty"`
	// Source is what the encoder reads. A field's name in braces stands for the field's text, as in
	// "premise: {premise} hypothesis: {hypothesis}"; "{{" and "}}" are braces.
	Source string `toml:"source" json:"source"`
	// Answer is the field with the answer: a class where there are Labels, else a text or a list of
	// texts that all are right.
	Answer string `toml:"answer" json:"answer,omitempty"`
	// Labels are the classes, in the order of their numbers; none where answers are free text.
	Labels []Label `toml:"labels" json:"labels,omitempty"`
	// Metrics are what Score computes, in this order, of Metrics(); the first stands in tables.
	Metrics []string `toml:"metrics" json:"metrics,omitempty"`
	// ID is a field that tells rows apart; "" is the row's number, from 0.
	ID string `toml:"id" json:"id,omitempty"`
	// Rules names rules of reading that no description can express; they are SuperGLUE's.
	Rules string `toml:"rules" json:"rules,omitempty"`
	// Files are the files of the splits "train", "val" and "test" below the data directory, where
	// they have other names than the splits.
	Files map[string]string `toml:"files" json:"files,omitempty"`
	// Templates are further ways to put the same rows, by name. What stands outside is "dpt".
	Templates map[Template]Wording `toml:"templates" json:"templates,omitempty"`
}

// Label is a class. In TOML a string stands for a label that has it as all three.
type Label struct {
	Data   string `toml:"data" json:"data"`     // what the data holds
	Target string `toml:"target" json:"target"` // what the model writes; "" is Data
	Name   string `toml:"name" json:"name"`     // what people read; "" is Target
}

// Wording is one way to put a task's rows into texts.
type Wording struct {
	Source string `toml:"source" json:"source"`
	// Targets are those of the labels, in their order; none are those of Labels.
	Targets []string `toml:"targets" json:"targets,omitempty"`
}

// UnmarshalTOML implements toml.Unmarshaler.
func (l *Label) UnmarshalTOML(value any) error {
	fields := map[string]any{}
	switch v := value.(type) {
	case string:
		fields["data"] = v
	case map[string]any:
		fields = v
	default:
		return fmt.Errorf("label %v: want a string, or a table with data, target and name", value)
	}
	for name, v := range fields {
		text, ok := v.(string)
		if !ok {
			return fmt.Errorf("label %v: %s is %v, want a string in quotes", value, name, v)
		}
		switch name {
		case "data":
			l.Data = text
		case "target":
			l.Target = text
		case "name":
			l.Name = text
		default:
			return fmt.Errorf("label %v: unknown key %q, want data, target or name", value, name)
		}
	}
	return nil
}

// maxDescription bounds a description's file in bytes.
const maxDescription = 1 << 20

// ReadDescription reads and checks a description's file in TOML.
func ReadDescription(path string) (Description, error) {
	data, err := fsutil.ReadFile(path)
	if err != nil {
		return Description{}, fmt.Errorf("cannot read the description of a task: %w", err)
	}
	d, err := ParseDescription(data)
	if err != nil {
		return Description{}, redact.Contents(path, fmt.Errorf("%s: %w", path, err))
	}
	return d, nil
}

// ParseDescription reads and checks a description in TOML, and fills in what it leaves out.
func ParseDescription(data []byte) (Description, error) {
	var d Description
	if len(data) > maxDescription {
		return d, fmt.Errorf("description of %d bytes, want at most %d", len(data), maxDescription)
	}
	meta, err := toml.Decode(string(data), &d)
	if err != nil {
		if at, ok := errors.AsType[toml.ParseError](err); ok {
			return d, fmt.Errorf("line %d: %s", at.Position.Line, oneLine(at.Message))
		}
		return d, errors.New(oneLine(err.Error()))
	}
	if unknown := meta.Undecoded(); len(unknown) > 0 {
		return d, fmt.Errorf("unknown key %q, want name, title, source, answer, labels, metrics, id, files or "+
			"templates", unknown[0].String())
	}
	return d.complete()
}

// oneLine joins the lines of a text.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// complete fills in the defaults and checks everything.
func (d Description) complete() (Description, error) {
	if d.Name == "" || strings.Trim(d.Name, nameCharacters) != "" || len(d.Name) > 64 {
		return d, fmt.Errorf("name is %s, want 1 to 64 letters, digits, - and _", clip(d.Name))
	}
	if strings.ContainsAny(d.Title, "/\\\n") {
		return d, fmt.Errorf("title is %s, want one line without / and \\", clip(d.Title))
	}
	if d.Answer == "" {
		return d, errors.New("answer is missing, want the name of the field that holds the answer")
	}
	d.Labels = slices.Clone(d.Labels)
	for i := range d.Labels {
		l := &d.Labels[i]
		if l.Target == "" {
			l.Target = l.Data
		}
		if l.Name == "" {
			l.Name = l.Target
		}
	}
	if len(d.Labels) == 1 {
		return d, errors.New("one label, want at least two, or none for free text")
	}
	if len(d.Metrics) == 0 && d.Rules == "" {
		d.Metrics = []string{"em", "f1"}
		if len(d.Labels) > 0 {
			d.Metrics = []string{"accuracy", "f1_macro"}
		}
	}
	for name := range d.Files {
		if _, err := resolveSplit(name); err != nil {
			return d, fmt.Errorf("files: %w", err)
		}
	}
	_, err := compile(d)
	return d, err
}

const nameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"

// Digest identifies what the description makes of data. Where the files lie plays no part.
func (d Description) Digest() [32]byte {
	d.Files = nil
	return sha256.Sum256(d.encode())
}

// encode is the description in JSON, always the same bytes.
func (d Description) encode() []byte {
	data, err := json.Marshal(d)
	if err != nil {
		panic(fmt.Sprintf("dataset: a description of plain strings does not marshal: %v", err))
	}
	return data
}

// compile makes a task's spec of a complete description. It returns the first fault.
func compile(d Description) (*spec, error) {
	s := &spec{Description: d, wordings: map[Template]*wording{}}
	if d.Rules != "" {
		r, ok := rules[d.Rules]
		if !ok {
			return nil, fmt.Errorf("rules is %s, want none or one of %s",
				clip(d.Rules), strings.Join(slices.Sorted(maps.Keys(rules)), ", "))
		}
		s.rules = r
	}
	targets := make([]string, len(d.Labels))
	for i, l := range d.Labels {
		targets[i] = l.Target
		if slices.ContainsFunc(d.Labels[:i], func(o Label) bool { return o.Data == l.Data }) {
			return nil, fmt.Errorf("label %s is there twice, want each once", clip(l.Data))
		}
	}
	wordings := map[Template]Wording{DPT: {d.Source, targets}}
	for name, w := range d.Templates {
		if name == DPT || name == "" || strings.Trim(string(name), nameCharacters) != "" {
			return nil, fmt.Errorf("template %s, want a name of letters, digits, - and _ other than %q",
				clip(string(name)), DPT)
		}
		if w.Targets == nil {
			w.Targets = targets
		}
		wordings[name] = w
	}
	for name, w := range wordings {
		source, err := parsePattern(w.Source)
		if err != nil {
			return nil, fmt.Errorf("source of template %s: %w", name, err)
		}
		if err := checkTargets(w.Targets, len(d.Labels)); err != nil {
			return nil, fmt.Errorf("template %s: %w", name, err)
		}
		s.wordings[name] = &wording{source, w.Targets}
	}
	for _, name := range d.Metrics {
		m, err := lookupMetric(name, s)
		if err != nil {
			return nil, err
		}
		s.metrics = append(s.metrics, m)
	}
	if len(s.metrics) == 0 {
		return nil, fmt.Errorf("no metrics, want at least one of %s", strings.Join(MetricNames(), ", "))
	}
	return s, nil
}

// checkTargets checks that a prediction names one class at most.
func checkTargets(targets []string, labels int) error {
	if len(targets) != labels {
		return fmt.Errorf("%d targets, want %d, one for each label", len(targets), labels)
	}
	for i, t := range targets {
		if strings.TrimFunc(t, pythonSpace) != t || t == "" {
			return fmt.Errorf("target %s, want a text without white space around it", clip(t))
		}
		if slices.Contains(targets[:i], t) {
			return fmt.Errorf("target %s stands for two labels, want one", clip(t))
		}
	}
	return nil
}

// Metadata keys of a prompt that tell how it is asked.
const (
	// TasksKey holds the descriptions of the prompt's tasks, a JSON array.
	TasksKey = "tasks"
	// TaskKey holds their names with commas between them.
	TaskKey = "task"
	// TemplateKey holds the name of the template.
	TemplateKey = "template"
)

// DescribeTasks is the metadata of a prompt that answers some tasks in a template.
func DescribeTasks(tasks []Task, tmpl Template) map[string]string {
	names := make([]string, len(tasks))
	var list bytes.Buffer
	for i, t := range tasks {
		names[i] = t.Name()
		if i > 0 {
			list.WriteByte(',')
		}
		list.Write(t.spec.encode())
	}
	return map[string]string{
		TaskKey:     strings.Join(names, ","),
		TasksKey:    "[" + list.String() + "]",
		TemplateKey: string(tmpl),
	}
}

// DescribedTasks returns the tasks and the template of a prompt by its metadata. There are no tasks
// where the metadata names none, as in prompts of other programs.
func DescribedTasks(metadata map[string]string) (tasks []Task, tmpl Template, err error) {
	if tmpl = Template(metadata[TemplateKey]); tmpl == "" {
		tmpl = DPT
	}
	if list := metadata[TasksKey]; list != "" {
		var descriptions []Description
		if err := json.Unmarshal([]byte(list), &descriptions); err != nil {
			return nil, "", fmt.Errorf("the prompt's description of its tasks cannot be read: %w", err)
		}
		for _, d := range descriptions {
			t, err := NewTask(d)
			if err != nil {
				return nil, "", fmt.Errorf("the prompt's description of task %s: %w", clip(d.Name), err)
			}
			tasks = append(tasks, t)
		}
	} else if names := metadata[TaskKey]; names != "" { // a prompt of before there were descriptions
		for _, name := range strings.Split(names, ",") {
			t, err := Lookup(name)
			if err != nil {
				return nil, "", fmt.Errorf("the prompt's task: %w", err)
			}
			tasks = append(tasks, t)
		}
	}
	for _, t := range tasks {
		if _, err := t.template(tmpl); err != nil {
			return nil, "", err
		}
	}
	return tasks, tmpl, nil
}

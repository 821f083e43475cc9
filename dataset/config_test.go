package dataset

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const sentiment = `
name = "sentiment"
source = "review: {text} shop: {shop.name}"
answer = "stars"
labels = [
  {data = "1", target = "bad"},
  {data = "2", target = "fair", name = "So-so"},
  {data = "3", target = "good"},
]
`

// newTask parses a TOML task config.
func newTask(t testing.TB, text string) Task {
	t.Helper()
	d, err := ParseTaskConfig([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	task, err := NewTask(d)
	if err != nil {
		t.Fatal(err)
	}
	return task
}

func TestCustomLabelTask(t *testing.T) {
	task := newTask(t, sentiment)
	if task.Title() != "sentiment" || task.Heading() != "sentiment Acc." || task.Embedded() ||
		!slices.Equal(task.Metrics(), []string{"accuracy", "f1_macro"}) ||
		!slices.Equal(task.Labels(DPT), []string{"bad", "fair", "good"}) ||
		!slices.Equal(task.LabelNames(), []string{"bad", "So-so", "good"}) {
		t.Errorf("task is %+v", task.spec)
	}
	fsys := fstest.MapFS{"train.jsonl": {Data: []byte(
		`{"text": "Not bad", "shop": {"name": "Ann's", "id": 7}, "stars": 2}` + "\n" +
			`{"text": 12.50, "shop": {"name": true}, "stars": "3"}`)}}
	s, err := Load(fsys, task, "train", "")
	if err != nil {
		t.Fatal(err)
	}
	want := []Example{
		{ID: "0", Source: "review: Not bad shop: Ann's", Target: "fair", Label: 1},
		{ID: "1", Source: "review: 12.5 shop: True", Target: "good", Label: 2},
	}
	for i, e := range s.Train {
		if e.ID != want[i].ID || e.Source != want[i].Source || e.Target != want[i].Target || e.Label != want[i].Label {
			t.Errorf("example %d is %+v, want %+v", i, e, want[i])
		}
	}
	m, err := s.Score([]string{" fair", "bad"})
	if err != nil || m.String() != "accuracy 50.00, f1_macro 33.33" {
		t.Errorf("metrics %v, %v", m, err)
	}
	if _, err := Load(fsys, task, "train", T5); err == nil || !strings.Contains(err.Error(), `no template "t5"`) {
		t.Errorf("error %v, want one about the template", err)
	}
}

func TestCustomTextTask(t *testing.T) {
	task := newTask(t, `
name = "qa"
id = "key"
source = "{{ {question} }}"
answer = "answers.text"
[templates.t5]
source = "ask: {question}"
`)
	fsys := fstest.MapFS{"qa/val.jsonl": {Data: []byte(
		`{"key": "a", "question": "Who?", "answers": {"text": ["Ann", "Ann B."]}}` + "\n" +
			`{"key": "a#2", "question": "Why?", "answers": {"text": ["because"]}}` + "\n" +
			`{"key": "a", "question": "How?", "answers": {"text": ["so"]}}`)}}
	s, err := Load(fsys, task, "val", "")
	if err != nil {
		t.Fatal(err)
	}
	if e := s.Eval[0]; e.Source != "{ Who? }" || e.Target != "Ann" || len(e.Answers) != 2 || e.Label != -1 {
		t.Errorf("example is %+v", e)
	}
	if err := checkInvariants(s); err != nil {
		t.Error(err)
	}
	m, err := s.Score([]string{"the Ann B", "why", "so."})
	if err != nil || m.String() != "em 66.67, f1 66.67" {
		t.Errorf("metrics %v, %v", m, err)
	}
	if s, err = Load(fsys, task, "val", T5); err != nil || s.Eval[0].Source != "ask: Who?" {
		t.Errorf("in the other template: %+v, %v", s, err)
	}
}

func TestPairs(t *testing.T) {
	fsys := fstest.MapFS{"train.jsonl": {Data: []byte(`{"source": "say yes", "target": "yes"}`)}}
	s, err := Load(fsys, lookup(t, Pairs), "train", DPT)
	if err != nil || s.Train[0].Source != "say yes" || s.Train[0].Target != "yes" {
		t.Errorf("split %+v, %v", s, err)
	}
}

func TestInvalidTaskConfig(t *testing.T) {
	after := func(line string) [2]string { return [2]string{`answer = "stars"`, "answer = \"stars\"\n" + line} }
	for change, want := range map[[2]string]string{
		{`"sentiment"`, `"my task"`}:                                 `name is "my task", want 1 to 64 letters`,
		{`"sentiment"`, `"rte"`}:                                     `reserved for a built-in task`,
		{`answer = "stars"`, ``}:                                     "answer is missing",
		{`answer =`, `anser =`}:                                      `unknown key "anser"`,
		{`{text}`, `text`}:                                           "",
		{`{text} shop: {shop.name}`, `text`}:                         "no placeholder",
		{`{text}`, `{text`}:                                          "{ without",
		{`{text}`, `text}`}:                                          "} without {",
		{`{text}`, `{}`}:                                             "{ without",
		{`"fair"`, `"bad"`}:                                          `target "bad" is used by two labels`,
		{`"fair"`, `" fair"`}:                                        "leading or trailing white space",
		{`data = "2"`, `data = "1"`}:                                 `duplicate label "1"`,
		{`data = "2"`, `data = 2`}:                                   "want a string in quotes",
		{`data = "2"`, `date = "2"`}:                                 `unknown key "date"`,
		after("metrics = [\"f1\"]"):                                  "metric f1 does not fit 3 labels",
		after("metrics = [\"acc\"]"):                                 `unknown metric "acc", want one of accuracy`,
		after("rules = \"x\""):                                       `rules is "x"`,
		after("files = {trian = \"a.csv\"}"):                         `unknown split "trian"`,
		after("templates.t5 = {source = \"x\"}"):                     "no placeholder",
		after("templates.a = {source = \"{a}\", targets = [\"x\"]}"): "1 targets, want 3",
		{`name = "sentiment"`, `name = sentiment`}:                   "line 2",
	} {
		text := strings.Replace(sentiment, change[0], change[1], 1)
		if text == sentiment {
			t.Errorf("change %q changes nothing", change)
		}
		d, err := ParseTaskConfig([]byte(text))
		if err == nil {
			_, err = NewTask(d)
		}
		if want == "" != (err == nil) ||
			err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n")) {
			t.Errorf("%q: error is %v, want one line with %q", change, err, want)
		}
	}
}

// An adapter's metadata identifies its tasks, by config or by name.
func TestAdapterDescribesItsTasks(t *testing.T) {
	mine := newTask(t, sentiment)
	tasks, tmpl, err := DescribedTasks(DescribeTasks([]Task{lookup(t, "wsc"), mine}, DPT))
	if err != nil || tmpl != DPT || len(tasks) != 2 || tasks[0] != lookup(t, "wsc") ||
		tasks[1].Config().Digest() != mine.Config().Digest() {
		t.Errorf("tasks are %v, template %q, error %v", tasks, tmpl, err)
	}
	tasks, tmpl, err = DescribedTasks(map[string]string{"task": "cb,rte", "template": "t5"})
	if err != nil || tmpl != T5 || len(tasks) != 2 || tasks[1].Name() != "rte" {
		t.Errorf("tasks are %v, template %q, error %v", tasks, tmpl, err)
	}
	if tasks, _, err := DescribedTasks(nil); err != nil || tasks != nil {
		t.Errorf("tasks of no metadata are %v, %v", tasks, err)
	}
	for key, value := range map[string]string{"task": "squad", "tasks": "{", "template": "x"} {
		m := DescribeTasks([]Task{mine}, DPT)
		if m[key] = value; key == "task" {
			delete(m, "tasks")
		}
		if _, _, err := DescribedTasks(m); err == nil {
			t.Errorf("metadata %v are accepted, want an error", m)
		}
	}
}

func TestReadTaskConfig(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s.toml")
	if err := os.WriteFile(path, []byte(sentiment+"x = 1"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadTaskConfig(path); err == nil || !strings.Contains(err.Error(), path+": unknown key") {
		t.Errorf("error is %v, want one that names the file", err)
	}
}

// FuzzParseTaskConfig checks that an accepted config survives a round trip through adapter
// metadata.
func FuzzParseTaskConfig(f *testing.F) {
	f.Add([]byte(sentiment))
	entries, err := configs.ReadDir("tasks")
	if err != nil {
		f.Fatal(err)
	}
	for _, e := range entries {
		data, err := configs.ReadFile("tasks/" + e.Name())
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		d, err := ParseTaskConfig(data)
		if err != nil {
			if strings.ContainsAny(err.Error(), "\r\n") {
				t.Errorf("error is not one line: %q", err)
			}
			return
		}
		task, err := NewTask(d)
		if err != nil {
			return
		}
		back, _, err := DescribedTasks(DescribeTasks([]Task{task}, DPT))
		if err != nil || back[0].Config().Digest() != task.Config().Digest() {
			t.Errorf("round trip of %s: got %v, %v", data, back, err)
		}
	})
}

func TestAdapterPredatesBuiltInTemplate(t *testing.T) {
	old := lookup(t, "cb").Config()
	old.Templates = map[Template]TemplateConfig{T5: old.Templates[T5]}
	tasks, _, err := DescribedTasks(map[string]string{TasksKey: "[" + string(old.encode()) + "]", TemplateKey: "t5"})
	if err != nil || len(tasks) != 1 || tasks[0] != lookup(t, "cb") {
		t.Errorf("got tasks %v (%v), want the built-in cb", tasks, err)
	}
}

package dataset

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/dptune/dpt/dataset/tokenizer"
)

func conversationTask(t *testing.T) Task {
	task, err := NewTask(TaskConfig{Name: "chat", Messages: "turns"})
	if err != nil {
		t.Fatal(err)
	}
	return task
}

const (
	question = `{"role": "user", "content": "q"}`
	reply    = `{"role": "assistant", "content": "a", "tool_calls": null}`
)

func TestConversationsInEveryFormat(t *testing.T) {
	list := `[{"role": "system", "content": "s"}` + strings.Repeat(", "+question+", "+reply, 2) + "]"
	want := []tokenizer.Message{
		{Role: "system", Content: "s"}, {Role: "user", Content: "q"},
		{Role: "assistant", Content: "a"}, {Role: "user", Content: "q"},
	}
	for name, text := range map[string]string{
		"train.jsonl": strings.Repeat(`{"turns": `+list+"}\n", 2),
		"train.csv":   "id,turns\n" + strings.Repeat(`1,"`+strings.ReplaceAll(list, `"`, `""`)+"\"\n", 2),
	} {
		train, err := LoadTraining(fstest.MapFS{name: {Data: []byte(text)}}, conversationTask(t), DPT)
		if err != nil {
			t.Fatal(err)
		}
		if e := train.At(1); !reflect.DeepEqual(e.Messages, want) || e.Target != "a" || e.Location != name+":2" {
			t.Errorf("%s: got %+v, want the reply to %v", name, e, want)
		}
	}
}

// Training accepts the messages that the server accepts.
func TestMessageParts(t *testing.T) {
	parts := `[{"type": "text", "text": "a"}, {"type": "text", "text": "b"}]`
	row := `{"turns": [{"role": "developer", "content": ` + parts + "}, " + question +
		`, {"role": "assistant", "content": ` + parts + "}]}"
	train, err := LoadTraining(fstest.MapFS{"train.jsonl": {Data: []byte(row)}}, conversationTask(t), DPT)
	if err != nil {
		t.Fatal(err)
	}
	want := []tokenizer.Message{{Role: "system", Content: "a\nb"}, {Role: "user", Content: "q"}}
	if e := train.At(0); !reflect.DeepEqual(e.Messages, want) || e.Target != "a\nb" {
		t.Errorf("got %+v, want the reply to %v", e, want)
	}
}

func TestInvalidConversations(t *testing.T) {
	for list, want := range map[string]string{
		`"hello"`:                             "array of objects",
		`[]`:                                  "must end with",
		"[" + question + "]":                  "add the reply",
		"[" + reply + "]":                     "message of the user",
		`[{"role": "human", "content": "q"}]`: `"turns[0].role" is "human"`,
		`[{"role": "user", "content": [{"type": "image_url"}]}]`:   `"turns[0].content" has a part that is not text`,
		`[{"from": "human", "value": "q"}]`:                        "rename from and value",
		`[{"role": "user", "content": "q", "weight": 0}]`:          `"turns[0].weight" is not supported`,
		"[" + question + `, {"role": "assistant", "content": ""}]`: `"turns[1].content" is empty`,
	} {
		files := fstest.MapFS{"train.jsonl": {Data: []byte(`{"turns": ` + list + "}")}}
		if _, err := LoadTraining(files, conversationTask(t), DPT); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", list, err, want)
		}
	}
}

func TestConversationsAreHeldOutByTheirMessages(t *testing.T) {
	var text []byte
	for i := range 40 {
		text = fmt.Appendf(text, `{"turns": [{"role": "user", "content": "%d"}, %s]}`+"\n", i, reply)
	}
	files := fstest.MapFS{"chats.jsonl": {Data: text}}
	d, err := InferConfig(files, TaskConfig{Name: "chat", Messages: "turns"}, Inference{File: "chats.jsonl"})
	if err != nil {
		t.Fatal(err)
	}
	val, err := Load(files, must(NewTask(d)), "val", DPT)
	if err != nil || len(val.Eval) < 3 || len(val.Eval) > 4 {
		t.Errorf("got %+v and %v, want a tenth of 40 conversations", val, err)
	}
}

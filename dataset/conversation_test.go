package dataset

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
)

func conversationTask(t *testing.T) Task {
	task, err := NewTask(TaskConfig{Name: "chat", Messages: "turns"})
	require.NoError(t, err)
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
		require.NoError(t, err)
		e := train.At(1)
		assert.Equal(t, want, e.Messages, name)
		assert.Equal(t, "a", e.Target, name)
		assert.Equal(t, name+":2", e.Location, name)
	}
}

// Training accepts the messages that the server accepts.
func TestMessageParts(t *testing.T) {
	parts := `[{"type": "text", "text": "a"}, {"type": "text", "text": "b"}]`
	row := `{"turns": [{"role": "developer", "content": ` + parts + "}, " + question +
		`, {"role": "assistant", "content": ` + parts + "}]}"
	train, err := LoadTraining(fstest.MapFS{"train.jsonl": {Data: []byte(row)}}, conversationTask(t), DPT)
	require.NoError(t, err)
	want := []tokenizer.Message{{Role: "system", Content: "a\nb"}, {Role: "user", Content: "q"}}
	e := train.At(0)
	assert.Equal(t, want, e.Messages)
	assert.Equal(t, "a\nb", e.Target)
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
		_, err := LoadTraining(files, conversationTask(t), DPT)
		assert.ErrorContains(t, err, want, list)
	}
}

func TestConversationsAreHeldOutByTheirMessages(t *testing.T) {
	var text []byte
	for i := range 40 {
		text = fmt.Appendf(text, `{"turns": [{"role": "user", "content": "%d"}, %s]}`+"\n", i, reply)
	}
	files := fstest.MapFS{"chats.jsonl": {Data: text}}
	d, err := InferConfig(files, TaskConfig{Name: "chat", Messages: "turns"}, Inference{File: "chats.jsonl"})
	require.NoError(t, err)
	val, err := Load(files, must(NewTask(d)), "val", DPT)
	require.NoError(t, err)
	assert.GreaterOrEqual(t, len(val.Eval), 3)
	assert.LessOrEqual(t, len(val.Eval), 4)
}

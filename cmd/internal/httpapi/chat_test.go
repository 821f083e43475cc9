package httpapi

import (
	"fmt"
	"net/http"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/prompt"
)

const qwen2Dir = "../../../model/parity/testdata/decoders/qwen2"

// exchange is a conversation whose reply has the null fields that the openai client sends back.
const exchange = `{"role": "developer", "content": "s"}, {"role": "user", "content": "a"},
	{"role": "assistant", "content": "b", "refusal": null, "tool_calls": null, "annotations": []},
	{"role": "user", "content": [{"type": "text", "text": "c"}]}`

func TestConversations(t *testing.T) {
	f := serveModel(t, qwen2Dir, func(o *Options) { o.Preprocessor.MaxSource = 200 })
	type stream struct {
		adapter, want string
		promptTokens  int
		code          int
		body          string
	}
	var streams []*stream
	var wg sync.WaitGroup
	defer wg.Wait()

	for i, d := range []dataset.TaskConfig{
		{Name: "chat", Messages: "messages"}, {Name: "notes", Source: "note: {text}", Answer: "y"},
	} {
		task, _ := dataset.NewTask(d)
		c := prompt.Config{Method: "dpt", Dim: f.backbone.Dim(), Length: 3, Bottleneck: 2}
		params, _ := c.Init(prompt.Initializer{Seed: uint64(i), Std: 1})
		file, err := adapter.PromptFile(c, params, dataset.DescribeTasks([]dataset.Task{task}, dataset.DPT))
		if err == nil {
			err = f.Library.Set(d.Name, "", file)
		}

		require.NoError(t, err)
		source := f.Preprocessor.Tokenizer.Encode(fmt.Sprintf("<s><|im_start|>system\ns<|im_end|>\n"+
			"<|im_start|>user\n%sa<|im_end|>\n<|im_start|>assistant\nb<|im_end|>\n"+
			"<|im_start|>user\n%[1]sc<|im_end|>\n<|im_start|>assistant\n<think>", []string{"", "note: "}[i]))
		b, err := model.Open(f.backbone.Name(), model.Options{Threads: 1})
		require.NoError(t, err)

		replies, err := b.Infer([]model.Query{{Adapter: file.Weights(), Source: source, MaxNew: 4}})
		b.Close()
		require.NoError(t, err)
		want := f.Preprocessor.Tokenizer.Decode(replies[0].Output)
		for range 3 {
			s := &stream{adapter: d.Name, want: want, promptTokens: len(source)}
			streams = append(streams, s)
			wg.Go(func() {
				s.code, s.body = f.send("POST", "v1/chat/completions", `{"model": "`+d.Name+`", "stream": true,
					"stream_options": {"include_usage": true}, "messages": [`+exchange+`]}`)
			})
		}
	}

	wg.Wait()
	for _, s := range streams {
		require.Equal(t, http.StatusOK, s.code, s.body)
		chunks := decodeEvents[completionResponse](t, s.body)
		var got tokenizer.Content
		for _, c := range chunks[:len(chunks)-1] {
			got += c.Choices[0].Delta.Content
		}
		assert.Equal(t, s.want, string(got), s.adapter)
		assert.Equal(t, s.promptTokens, chunks[len(chunks)-1].Usage.Prompt, s.adapter)
	}
}

func TestInvalidConversations(t *testing.T) {
	f := serveTexts(t)
	for messages, want := range map[string]string{
		exchange:                                "only decoder-only models",
		"":                                      "want 1 to",
		`{"role": "assistant", "content": "a"}`: "role user",
		`"a"`:                                   "messages.0 cannot be a JSON string",
		`{"role": "user", "content": 1}`:        "content cannot be a JSON number",
		`{"role": "user", "content": ["a"]}`:    "content.0 cannot be a JSON string",
		`{"role": "user", "content": [{"type": "image_url", "image_url": {}}]}`: "part is not text",
		`{"role": "user", "content": [{"type": "text", "text": null}]}`:         `not text, want {\"type\"`,
		`{"role": "tool", "content": "a"}`:                                      "want system, user or assistant",
		`{"role": "user", "content": "a", "name": "x"}`:                         "unknown field",
		`{"role": "user", "content": "a", "tool_calls": [1]}`:                   "tool_calls is not supported",
	} {
		code, body := f.send("POST", "v1/chat/completions", `{"model": "notes", "messages": [`+messages+`]}`)
		assert.Equalf(t, http.StatusBadRequest, code, "%s: %s", messages, body)
		assert.Contains(t, body, want, messages)
		assert.NotContains(t, body, "want a JSON object", "the body is one")
	}
}

func TestCompletionsAreRawWithoutATask(t *testing.T) {
	f := serveModel(t, qwen2Dir, func(*Options) {})
	task, err := dataset.NewTask(dataset.TaskConfig{Name: "chat", Messages: "messages"})
	require.NoError(t, err)
	tok := f.Preprocessor.Tokenizer
	described := dataset.DescribeTasks([]dataset.Task{task}, dataset.DPT)
	raw := tok.Encode("<s>one two")
	formatted, _ := tokenizer.EncodeFields(tok, "one two", nil, 0)
	require.NotEqual(t, len(raw), len(formatted), "the token counts cannot tell the two prompts apart")

	for want, metadata := range map[int]map[string]string{len(raw): nil, len(formatted): described} {
		dim := f.backbone.Dim()
		file := adapter.File{Length: 1, Dim: dim, Embeddings: make([]float32, dim), Metadata: metadata}
		require.NoError(t, f.Library.Set("a", "", file))
		got := post[completionResponse](f, "v1/completions", `{"model": "a", "prompt": "one two"}`)
		assert.Equal(t, want, got[0].Usage.Prompt)
	}
}

package httpapi

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset"
)

// serveTexts serves a classifier "cb" and a generator "notes" with one field.
func serveTexts(t testing.TB) *fixture {
	return serveTextsWith(t, func(o *Options) { o.Preprocessor.MaxTarget = 40 })
}

func serveTextsWith(t testing.TB, change func(*Options)) *fixture {
	f := serve(t, change)
	task, err := dataset.NewTask(dataset.TaskConfig{Name: "notes", Source: "note: {text}!", Answer: "y"})
	require.NoError(t, err)
	notes := newAdapter(t, 1)
	notes.Metadata = dataset.DescribeTasks([]dataset.Task{task}, dataset.DPT)
	err = errors.Join(f.Library.Set("notes", "", notes), f.Library.Set("cb", "", newAdapter(t, 1, "cb")))
	require.NoError(t, err)
	return f
}

func post[T any](f *fixture, path, body string) []T {
	f.t.Helper()
	code, text := f.send("POST", path, body)
	require.Equalf(f.t, 200, code, "%s: %s", path, text)
	return decodeEvents[T](f.t, text)
}

// decodeEvents decodes a JSON response, or each event of a stream.
func decodeEvents[T any](t testing.TB, text string) (values []T) {
	t.Helper()
	for event := range strings.SplitSeq(strings.TrimSpace(strings.TrimSuffix(text, "data: [DONE]\n\n")), "\n\n") {
		var v T
		require.NoError(t, json.Unmarshal([]byte(strings.TrimPrefix(event, "data: ")), &v), text)
		values = append(values, v)
	}
	return values
}

func TestStreamAndStop(t *testing.T) {
	f := serveTexts(t)
	const chat = `{"model":"notes","temperature":100,"seed":1,"logprobs":false,
		"messages":[{"role":"user","content":[{"type":"text","text":"abc"}]}]`
	whole := post[completionResponse](f, "v1/chat/completions", chat+"}")[0]
	text := []rune(whole.Choices[0].Message.Content)
	require.GreaterOrEqual(t, len(text), 6)
	require.Equal(t, len("note: abc!")+1, whole.Usage.Prompt, "want a longer output for the templated input")

	stop, _ := json.Marshal(string(text[3:5]))
	chunks := post[completionResponse](f, "v1/chat/completions",
		fmt.Sprintf(`%s,"stop":%s,"stream":true,"stream_options":{"include_usage":true}}`, chat, stop))
	got := ""
	n := len(chunks) - 2
	for _, c := range chunks[:n+1] {
		got += c.Choices[0].Delta.Role + string(c.Choices[0].Delta.Content)
	}
	assert.Equal(t, "assistant"+string(text[:3]), got)
	assert.Equal(t, "stop", *chunks[n].Choices[0].FinishReason)

	used := chunks[n+1].Usage.Completion
	assert.Equal(t, n, used)
	assert.Less(t, used, whole.Usage.Completion)

	got = ""
	const generate = `{"inputs":"abc","parameters":{"temperature":100,"seed":1,"top_k":0}`
	for _, event := range post[generatedText](f, "models/notes", generate+`,"stream":true}`) {
		got += event.Token.Text
	}
	once := post[[]generatedText](f, "models/notes", generate+"}")[0][0]
	assert.Equal(t, string(text), got)
	assert.Equal(t, *once.Text, got)
}

func TestARepeatedPrefixIsLoggedOnce(t *testing.T) {
	for path, body := range map[string]string{
		"/v1/generate":         `{"adapter":"notes","inputs":["%s"]}`,
		"/v1/score":            `{"adapter":"notes","inputs":["%s"],"targets":["a"]}`,
		"/v1/completions":      `{"model":"notes","prompt":"%s"}`,
		"/v1/chat/completions": `{"model":"notes","messages":[{"role":"user","content":"%s"}]}`,
	} {
		var log strings.Builder // Each response follows what its request has logged.
		logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		f := serveTextsWith(t, func(o *Options) { o.Logger = logger })
		for i, text := range []string{"a note: b", "note: b", "note: c"} {
			post[any](f, path, fmt.Sprintf(body, text))
			assert.Equal(t, min(i, 1), strings.Count(log.String(), dataset.RepeatedPrefix), "%s: %s", path, text)
		}
	}
}

func TestFinalPrefix(t *testing.T) {
	for text, want := range map[string]string{
		"a b": "a b", "do n '": "do", "a\uFFFD\uFFFD": "a", "a EN": "a", "ENx": "ENx",
	} {
		assert.Equalf(t, want, finalPrefix(text, []string{"END", ""}), "%q", text)
	}
}

func TestAPIsAgreeOnLabels(t *testing.T) {
	f := serveTexts(t)
	row := `{"premise":"` + strings.Repeat("It rains. ", 9) + `","hypothesis":"It is wet."}`
	type outputs struct{ Outputs []struct{ Label string } }
	want := post[outputs](f, "v1/classify", `{"adapter":"cb","inputs":[`+row+`]}`)[0].Outputs[0].Label
	top := post[[][]labelScore](f, "models/cb", fmt.Sprintf(`{"inputs":%q,"parameters":{"top_k":2}}`, row))[0][0]
	require.Len(t, top, 2)
	assert.Equal(t, want, top[0].Label)
	assert.GreaterOrEqual(t, top[0].Score, top[1].Score)
	assert.Truef(t, top[0].Truncated, "got %v, want two labels of a truncated input", top)

	res := post[completionResponse](f, "v1/completions", fmt.Sprintf(`{"model":"cb","prompt":%q}`, row))[0]
	assert.Equal(t, want, *res.Choices[0].Text)
	assert.Len(t, res.Truncated, 1)

	code, text := f.send("POST", "v1/classify", `{"adapter":"cb","inputs":[""`+strings.Repeat(`,""`, 1024)+`]}`)
	assert.Equal(t, 413, code, text)
	assert.Contains(t, text, "queue limit of 1024")
}

func TestOpenAPIDescribesEveryRoute(t *testing.T) {
	f := serve(t, nil)
	_, spec := f.send("GET", "openapi.yaml", "")
	for pattern := range f.routes() {
		method, path, _ := strings.Cut(strings.TrimSuffix(pattern, "{$}"), " ")
		assert.Containsf(t, spec, "\n  "+path+":\n    "+strings.ToLower(method)+":", "%s is missing", pattern)
	}
}

// No request body may crash the server or cause an internal error.
func FuzzHandlers(f *testing.F) {
	s := serveTexts(f)
	handler := s.handler()
	routes := slices.Sorted(maps.Keys(s.routes()))

	for _, seed := range []string{
		`{"adapter":"cb","inputs":[` + cbRow + `],"targets":["a",""],"show_source":true}`,
		`{"adapter":"notes","inputs":["a"],"num_beams":2,"length_penalty":1e308,"max_new_tokens":2}`,
		`{"model":"notes","prompt":["a",""],"messages":[{"role":"user"}],"stream":true,"stop":"a","max_tokens":2}`,
		`{"inputs":"a","stream":true,"parameters":{"temperature":1e-320,"top_k":1,"max_new_tokens":2}}`,
		`{"inputs":["{"],"parameters":{"top_k":-1}}`, `{"logprobs":[]}`, `null`,
	} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, body string) {
		for _, route := range append(slices.Clone(routes), "POST /models/cb") {
			method, path, _ := strings.Cut(strings.NewReplacer("{$}", "", "{name}", "notes").Replace(route), " ")
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
			assert.NotEqual(t, 500, w.Code, route)
			if w.Header().Get("Content-Type") != eventStream {
				assert.Truef(t, json.Valid(w.Body.Bytes()), "%s: %s", route, w.Body)
			}
		}
	})
}

package httpapi

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/dptune/dpt/dataset"
)

// serveTexts serves a classifier "cb" and a generator "notes" with one field.
func serveTexts(t testing.TB) *fixture {
	f := serve(t, func(o *Options) { o.Preprocessor.MaxTarget = 40 })
	task, err := dataset.NewTask(dataset.TaskConfig{Name: "notes", Source: "note: {text}!", Answer: "y"})
	if err != nil {
		t.Fatal(err)
	}
	notes := newAdapter(t, 1)
	notes.Metadata = dataset.DescribeTasks([]dataset.Task{task}, dataset.DPT)
	err = errors.Join(f.Library.Set("notes", "", notes), f.Library.Set("cb", "", newAdapter(t, 1, "cb")))
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func post[T any](f *fixture, path, body string) (values []T) {
	f.t.Helper()
	code, text := f.send("POST", path, body)
	for event := range strings.SplitSeq(strings.TrimSpace(strings.TrimSuffix(text, "data: [DONE]\n\n")), "\n\n") {
		var v T
		if err := json.Unmarshal([]byte(strings.TrimPrefix(event, "data: ")), &v); err != nil || code != 200 {
			f.t.Fatalf("%s: status %d, %v: %s", path, code, err, text)
		}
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
	if len(text) < 6 || whole.Usage.Prompt != len("note: abc!")+1 {
		t.Fatalf("got %q with usage %v, want a longer output for the templated input", text, whole.Usage)
	}
	stop, _ := json.Marshal(string(text[3:5]))
	chunks := post[completionResponse](f, "v1/chat/completions",
		fmt.Sprintf(`%s,"stop":%s,"stream":true,"stream_options":{"include_usage":true}}`, chat, stop))
	got, n := "", len(chunks)-2
	for _, c := range chunks[:n+1] {
		got += c.Choices[0].Delta.Role + string(c.Choices[0].Delta.Content)
	}
	if want := "assistant" + string(text[:3]); got != want || *chunks[n].Choices[0].FinishReason != "stop" {
		t.Errorf("got %q, want %q with the finish reason stop", got, want)
	}
	if used := chunks[n+1].Usage.Completion; used != n || used >= whole.Usage.Completion {
		t.Errorf("got %d tokens in %d chunks, want one per chunk and fewer than %d", used, n, whole.Usage.Completion)
	}

	got = ""
	const generate = `{"inputs":"abc","parameters":{"temperature":100,"seed":1,"top_k":0}`
	for _, event := range post[generatedText](f, "models/notes", generate+`,"stream":true}`) {
		got += event.Token.Text
	}
	if once := post[[]generatedText](f, "models/notes", generate+"}")[0][0]; got != string(text) || *once.Text != got {
		t.Errorf("got %q streamed and %q whole, want %q", got, *once.Text, string(text))
	}
}

func TestFinalPrefix(t *testing.T) {
	for text, want := range map[string]string{
		"a b": "a b", "do n '": "do", "a\uFFFD\uFFFD": "a", "a EN": "a", "ENx": "ENx",
	} {
		if got := finalPrefix(text, []string{"END", ""}); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestAPIsAgreeOnLabels(t *testing.T) {
	f := serveTexts(t)
	row := `{"premise":"` + strings.Repeat("It rains. ", 9) + `","hypothesis":"It is wet."}`
	type outputs struct{ Outputs []struct{ Label string } }
	want := post[outputs](f, "v1/classify", `{"adapter":"cb","inputs":[`+row+`]}`)[0].Outputs[0].Label
	top := post[[][]labelScore](f, "models/cb", fmt.Sprintf(`{"inputs":%q,"parameters":{"top_k":2}}`, row))[0][0]
	if len(top) != 2 || top[0].Label != want || top[0].Score < top[1].Score || !top[0].Truncated {
		t.Errorf("got %v, want two labels of a truncated input, starting with %s", top, want)
	}
	res := post[completionResponse](f, "v1/completions", fmt.Sprintf(`{"model":"cb","prompt":%q}`, row))[0]
	if *res.Choices[0].Text != want || len(res.Truncated) != 1 {
		t.Errorf("got %q with truncated inputs %v, want %q and [0]", *res.Choices[0].Text, res.Truncated, want)
	}
	code, text := f.send("POST", "v1/classify", `{"adapter":"cb","inputs":[""`+strings.Repeat(`,""`, 1024)+`]}`)
	if code != 413 || !strings.Contains(text, "queue limit of 1024") {
		t.Errorf("got %d %s, want 413 with the limit", code, text)
	}
}

func TestOpenAPIDescribesEveryRoute(t *testing.T) {
	f := serve(t, nil)
	_, spec := f.send("GET", "openapi.yaml", "")
	for pattern := range f.routes() {
		method, path, _ := strings.Cut(strings.TrimSuffix(pattern, "{$}"), " ")
		if !strings.Contains(spec, "\n  "+path+":\n    "+strings.ToLower(method)+":") {
			t.Errorf("%s is missing", pattern)
		}
	}
}

// No request body may crash the server or cause an internal error.
func FuzzHandlers(f *testing.F) {
	s := serveTexts(f)
	handler, routes := s.handler(), slices.Sorted(maps.Keys(s.routes()))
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
			if w.Code == 500 || w.Header().Get("Content-Type") != eventStream && !json.Valid(w.Body.Bytes()) {
				t.Errorf("%s: got %d %s", route, w.Code, w.Body)
			}
		}
	})
}

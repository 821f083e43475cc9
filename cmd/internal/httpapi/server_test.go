package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/modeltest"
	"github.com/dptune/dpt/model/objective"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/prompt"
	"github.com/dptune/dpt/model/serving"
)

var modelDir string

func TestMain(m *testing.M) { os.Exit(modeltest.Main(m, &modelDir)) }

// newAdapter is an adapter for the tasks, drawn from a seed.
func newAdapter(t testing.TB, seed uint64, tasks ...string) adapter.File {
	t.Helper()
	c := prompt.Config{Method: "dpt", Dim: modeltest.DModel, Length: 5, Bottleneck: 3}
	params, err := c.Init(prompt.Initializer{Seed: seed, Std: 0.7})
	require.NoError(t, err)
	var list []dataset.Task

	for _, name := range tasks {
		task, err := dataset.Lookup(name)
		require.NoError(t, err)
		list = append(list, task)
	}

	p, err := adapter.PromptFile(c, params, dataset.DescribeTasks(list, dataset.DPT))
	require.NoError(t, err)
	return p
}

type fixture struct {
	*Server
	t        testing.TB
	backbone *model.Backbone
}

func serve(t testing.TB, change func(*Options)) *fixture { return serveModel(t, modelDir, change) }

func serveModel(t testing.TB, modelDir string, change func(*Options)) *fixture {
	t.Helper()
	b, err := model.Open(modelDir, model.Options{Threads: 1, MaxMemory: 16 << 20})
	require.NoError(t, err)
	tok, err := tokenizer.Open(modelDir)
	require.NoError(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)

	logger := slog.New(slog.DiscardHandler)
	pre := pipeline.Preprocessor{Encoder: objective.Encoder{Tokenizer: tok, MaxSource: 64, MaxTarget: 4}}
	o := Options{
		Library:      NewLibrary(b, pre, logger),
		Preprocessor: pre,
		MaxBody:      4096,
		Timeout:      testutil.HangLimit(),
		Metrics:      NewMetrics(),
		Logger:       logger,
	}

	o.Batcher, err = serving.New(b, serving.Limits{}, o.Metrics.Observe)
	require.NoError(t, err)
	if change != nil {
		change(&o)
	}

	s, err := Serve(l, o)
	require.NoError(t, err)
	t.Cleanup(func() {
		testutil.Watchdog(t) // Not earlier, because a fuzzer may run for hours.
		assert.NoError(t, s.Stop(testutil.HangLimit()))

		o.Batcher.Close()
		_ = b.Close()
	})

	return &fixture{s, t, b}
}

// send returns the status and body of a request's response, or fails the test and returns the
// status 0. Any goroutine may call it.
func (f *fixture) send(method, path, body string, header ...string) (int, string) {
	f.t.Helper()
	testutil.Watchdog(f.t) // Each request starts the limit again, so a long stress test continues.
	r, err := http.NewRequestWithContext(f.t.Context(), method, f.URL()+path, strings.NewReader(body))
	if !assert.NoError(f.t, err) {
		return 0, ""
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}

	res, err := http.DefaultClient.Do(r)
	if !assert.NoError(f.t, err) {
		return 0, ""
	}
	defer res.Body.Close()

	text, err := io.ReadAll(res.Body)
	assert.NoError(f.t, err)
	return res.StatusCode, string(text)
}

func (f *fixture) mustAsk(path, body string, into any) {
	f.t.Helper()
	code, text := f.send("POST", path, body)
	require.Equalf(f.t, http.StatusOK, code, "%s: %s", path, text)
	require.NoErrorf(f.t, json.Unmarshal([]byte(text), into), "%s: %s", path, text)
}

const cbRow = `{"premise":"It rains.","hypothesis":"It is wet."}`

func TestEndpoints(t *testing.T) {
	f := serve(t, nil)
	file := newAdapter(t, 1, "cb")
	for name, p := range map[string]adapter.File{
		"one": file, "two": newAdapter(t, 2, "cb", "rte"), "free": newAdapter(t, 3),
	} {
		require.NoError(t, f.Library.Set(name, "test", p))
	}

	// Label probabilities must follow from the losses of the label texts.
	var classified struct {
		Outputs []struct {
			Label         string
			Probabilities map[string]float64
		}
		Sources []string
	}
	f.mustAsk("v1/classify", `{"adapter":"one","inputs":[`+cbRow+`],"show_source":true}`, &classified)
	source := "premise: It rains. hypothesis: It is wet."
	assert.Equalf(t, []string{source}, classified.Sources, "want %q", source)

	var scored struct {
		Scores [][]struct {
			Loss   float64
			Tokens int
		}
	}

	f.mustAsk("v1/score", fmt.Sprintf(`{"adapter":"one","inputs":[%q],"targets":["0","1","2"]}`, source), &scored)
	least := 0
	for i, s := range scored.Scores[0] {
		assert.Equalf(t, 2, s.Tokens, "target %d, want a byte and </s>", i)

		if s.Loss < scored.Scores[0][least].Loss {
			least = i
		}
	}

	names := []string{"entailment", "contradiction", "neutral"}
	sum := 0.0
	for _, p := range classified.Outputs[0].Probabilities {
		sum += p
	}

	assert.Equal(t, names[least], classified.Outputs[0].Label)
	assert.Len(t, classified.Outputs[0].Probabilities, 3)
	assert.GreaterOrEqual(t, sum, 0.999999)
	assert.LessOrEqual(t, sum, 1.000001)

	// Greedy outputs, in both interfaces.
	tok := f.Preprocessor.Tokenizer
	pairs := []model.Pair{{Source: append(tok.Encode("abc"), tok.EOSID())}}
	ids, _, err := f.backbone.Evaluate(file.Weights(), pairs, 3)
	require.NoError(t, err)
	want := tok.Decode(ids[0])
	var generated struct{ Outputs []string }
	f.mustAsk("v1/generate", `{"adapter":"one","inputs":["abc",{"source":"abc"}],"max_new_tokens":3}`, &generated)
	assert.Equalf(t, []string{want, want}, generated.Outputs, "want %q twice", want)

	var completed struct {
		Model   string
		Choices []struct {
			Text         string
			FinishReason string `json:"finish_reason"`
		}
		Usage struct {
			Prompt int `json:"prompt_tokens"`
		}
	}

	f.mustAsk("v1/completions", `{"model":"one","prompt":"abc","max_tokens":3,"temperature":0,"user":"me"}`, &completed)
	assert.Equal(t, "one", completed.Model)
	assert.Equal(t, want, completed.Choices[0].Text)
	assert.Equal(t, 4, completed.Usage.Prompt)

	_, stream := f.send("POST", "v1/chat/completions",
		`{"model":"one","messages":[{"role":"user","content":"abc"}],"stream":true}`)
	assert.Contains(t, stream, `"delta":{"role":"assistant"`)
	assert.Truef(t, strings.HasSuffix(stream, "data: [DONE]\n\n"), "got %q", stream)

	got, stopped := cutAtStop("abcd", []string{"", "c", "bc"})
	assert.Equal(t, "a", got)
	assert.Truef(t, stopped, "%v; want the text before the earliest stop sequence", stopped)

	// List the adapters.
	code, text := f.send("GET", "v1/models", "")
	assert.Equalf(t, 200, code, "models: %s", text)
	assert.Equal(t, 3, strings.Count(text, `"id"`), "models")
	assert.Contains(t, text, `"fields":["premise","hypothesis"]`, "models")

	code, text = f.send("GET", "", "")
	assert.Equalf(t, 200, code, "page: %s", text)
	assert.Contains(t, text, "page.js", "page")
}

func TestBadRequests(t *testing.T) {
	f := serve(t, nil)
	for name, p := range map[string]adapter.File{"cb": newAdapter(t, 1, "cb", "rte"), "free": newAdapter(t, 3)} {
		require.NoError(t, f.Library.Set(name, "test", p))
	}

	for _, test := range []struct {
		path, body string
		code       int
		want       string
	}{
		{"v1/classify", "", 400, "want a JSON object"},
		{"v1/classify", "\x00\xff{", 400, "want a JSON object"},
		{"v1/classify", `{} {}`, 400, "unexpected data after the JSON object"},
		{"v1/classify", `{"promt":"cb"}`, 400, `unknown field \"promt\"`},
		{"v1/classify", `{"inputs":["a"]}`, 400, "no adapter specified"},
		{"v1/classify", `{"adapter":"no","inputs":["a"]}`, 404, "unknown adapter no"},
		{"v1/classify", `{"adapter":"no","inputs":["a"]}`, 404, "unknown adapter no"},
		{"v1/classify", `{"adapter":"cb","prompt":"free","inputs":["a"]}`, 400, "prompt"},
		{"v1/classify", `{"adapter":"cb"}`, 400, "no inputs"},
		{"v1/classify", `{"adapter":"cb","inputs":[{"premise":"a"}]}`, 400, "hypothesis"},
		{"v1/classify", `{"adapter":"cb","inputs":[3]}`, 400, "input 0: found 3, want a text"},
		{"v1/classify", `{"adapter":"cb","task":"wic","inputs":["a"]}`, 400, "cb, rte"},
		{"v1/classify", `{"adapter":"free","inputs":["a"]}`, 400, "no labels"},
		{"v1/generate", `{"adapter":"free","inputs":["a"],"max_new_tokens":-1}`, 400, "want at least 1"},
		{"v1/score", `{"adapter":"cb","inputs":["a"]}`, 400, "no targets"},
		{"v1/score", `{"adapter":"cb","inputs":["a"],"targets":["b",null]}`, 400, "target 1 is null"},
		{"v1/completions", `{"model":"cb","prompt":"a","temperature":-1}`, 400, "temperature is -1, want more than 0"},
		{"v1/generate", `{"adapter":"cb","inputs":["a"],"top_k":3}`, 400, "require do_sample"},
		{"v1/generate", `{"adapter":"cb","inputs":["a"],"early_stopping":true}`, 400, "require num_beams"},
		{"v1/generate", `{"adapter":"cb","inputs":["a"],"num_beams":2,"do_sample":true}`, 400, "use either sampling"},
		{"v1/generate", `{"adapter":"cb","inputs":["a"],"num_beams":65}`, 400, "want 1 to 64"},
		{"v1/completions", `{"model":"cb","prompt":7}`, 400, "must be a string or a list of strings"},
		{"v1/generate", `{"adapter":"cb","inputs":["` + strings.Repeat("a", 5000) + `"]}`, 413, "than 4096 bytes"},
		{"v1/completions", `{"model":"cb","prompt":[null]}`, 400, "must be a string or a list of strings"},
		{"v1/classify", `{"inputs":"a"}`, 400, "inputs cannot be a JSON string; pass an array"},
		{"v1/score", `{"inputs":["a"],"targets":[1]}`, 400, "targets.0 cannot be a JSON number"},
		{"v1/generate", `{"inputs":["a"],"early_stopping":1}`, 400, "early_stopping cannot be a JSON number"},
		{"v1/no", `{}`, 404, "/v1/classify"},
		{"v1/models", `{}`, 405, "/openapi.yaml lists"},
	} {
		code, text := f.send("POST", test.path, test.body)
		assert.Equalf(t, test.code, code, "%s %.50q: %s", test.path, test.body, text)
		assert.Containsf(t, text, test.want, "%s %.50q", test.path, test.body)
	}

	code, _ := f.send("POST", "v1/generate", `{"adapter":"cb","inputs":["a"]}`, "Origin", "http://evil.example")
	assert.Equal(t, http.StatusForbidden, code, "a request of another website")
}

func TestTokens(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tokens")
	testutil.WriteFile(t, path, []byte("# one a line\nsecret-of-the-tests\n"))
	tokens, err := ReadTokens(path)
	require.NoError(t, err)
	f := serve(t, func(o *Options) { o.Tokens = tokens })

	check := func(token string, want int) {
		t.Helper()
		code, text := f.send("GET", "v1/models", "", "Authorization", token)
		assert.Equalf(t, want, code, "with %q: %s", token, text)
	}

	check("", 401)
	check("Bearer secret-of-the-test", 401)
	check("Bearer secret-of-the-tests", 200)
	testutil.WriteFile(t, path, []byte("another-secret-of-the-tests\n"))
	check("Bearer secret-of-the-tests", 401)
	check("Bearer another-secret-of-the-tests", 200)
	testutil.WriteFile(t, path, []byte("short\n"))
	check("Bearer another-secret-of-the-tests", 401)
	_, err = ReadTokens(path)
	assert.ErrorContains(t, err, "line 1 has 5 characters", "a short token")
}

func TestRunIsReloadedIfOnlyItsTokenizerChanges(t *testing.T) {
	f := serve(t, nil)
	run := t.TempDir()
	require.NoError(t, adapter.Write(filepath.Join(run, adapter.FileName), newAdapter(t, 1, "cb")))
	files := NewFiles(f.Library, map[string]string{"run": run}, "", f.Logger)
	require.NoError(t, files.Load())

	require.NoError(t, os.Mkdir(filepath.Join(run, adapter.PEFTDirName), 0o755))
	for _, config := range []string{`{}`, `{"tokenizer_class": "ByT5Tokenizer"}`} {
		before := f.Library.Get("run")
		testutil.WriteFile(t, filepath.Join(run, adapter.PEFTDirName, "tokenizer_config.json"), []byte(config))
		require.NoError(t, files.Poll())
		assert.NotSame(t, before, f.Library.Get("run"), config)
	}
}

// TestFiles checks that adapters follow their files and that an invalid file is ignored.
func TestFiles(t *testing.T) {
	f := serve(t, nil)
	dir := t.TempDir()
	write := func(name string, p adapter.File) {
		t.Helper()
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		require.NoError(t, adapter.Write(filepath.Join(dir, name), p))
	}

	first := newAdapter(t, 1, "cb")
	second := newAdapter(t, 2, "cb")
	write("a.safetensors", first)
	write("run/"+adapter.FileName, first)
	testutil.WriteFile(t, filepath.Join(dir, "notes.txt"), []byte("no adapter"))
	testutil.WriteFile(t, filepath.Join(dir, "bad.safetensors"), []byte("no adapter"))
	require.NoError(t, adapter.ExportPEFT(filepath.Join(dir, "adapter"), first, "", adapter.Base{Dim: first.Dim}))

	named := map[string]string{"b": filepath.Join(dir, "a.safetensors")}
	files := NewFiles(f.Library, named, dir, f.Logger)
	require.NoError(t, files.Load())
	expect := func(want ...string) {
		t.Helper()
		var names []string
		for _, p := range f.Library.List() {
			names = append(names, p.Name)
		}
		assert.Equal(t, want, names)
	}

	expect("a", "adapter", "b", "run")

	before := f.Library.Get("run")
	require.NoError(t, files.Poll(), "a file that has not changed is read again")
	assert.Same(t, before, f.Library.Get("run"), "a file that has not changed is read again")

	write("run/adapter.safetensors", second)
	require.NoError(t, files.Poll(), "a new adapter is not served")
	assert.NotSame(t, before, f.Library.Get("run"), "a new adapter is not served")

	testutil.WriteFile(t, filepath.Join(dir, "run", "adapter.safetensors"), bytes.Repeat([]byte("?"), 99))
	before = f.Library.Get("run")
	require.NoError(t, files.Poll(), "a file that is no adapter changes what is served")
	assert.Same(t, before, f.Library.Get("run"), "a file that is no adapter changes what is served")
	require.NoError(t, os.Remove(filepath.Join(dir, "a.safetensors")))
	require.NoError(t, files.Poll())
	expect("adapter", "b", "run") // Explicitly named adapters are kept.
	bad := map[string]string{"x": filepath.Join(dir, "bad.safetensors")}
	assert.Error(t, NewFiles(f.Library, bad, "", f.Logger).Load(), "a named adapter that cannot be read is no error")
}

func TestAdapterFilesAreOneUnit(t *testing.T) {
	f := serve(t, nil)
	dir := t.TempDir()
	files := NewFiles(f.Library, nil, dir, f.Logger)

	weights := func(rows int) {
		const dim = modeltest.DModel
		tensor := checkpoint.F32("prompt_embeddings", []int{rows, dim}, make([]float32, rows*dim))
		err := checkpoint.Write(filepath.Join(dir, "a", "adapter_model.safetensors"),
			[]checkpoint.Tensor{tensor}, nil)
		require.NoError(t, err)
	}

	config := func(tokens int) {
		testutil.WriteFile(t, filepath.Join(dir, "a", "adapter_config.json"),
			fmt.Appendf(nil, `{"peft_type": "PROMPT_TUNING", "num_virtual_tokens": %d}`, tokens))
	}
	require.NoError(t, os.Mkdir(filepath.Join(dir, "a"), 0o755))
	for i, step := range []struct {
		write       func(int)
		value, want int
	}{
		{weights, 8, 0}, {config, 4, 4}, // The config arrives late.
		{config, 2, 4}, {weights, 4, 4}, {nil, 0, 2}, // The old weights are not used with the new config.
		{weights, 20, 2}, {config, 10, 2}, {nil, 0, 10},
	} {
		if step.write != nil {
			step.write(step.value)
		}
		err := files.Poll()
		got := 0
		if p := f.Library.Get("a"); p != nil {
			got = p.Length()
		}
		assert.Equalf(t, step.want, got, "scan %d", i)
		assert.NoErrorf(t, err, "scan %d", i)
	}
}

func TestHandlerPanicIsAnError(t *testing.T) {
	w := httptest.NewRecorder()
	h := serve(t, nil).endpoint("POST /{$}", func(http.ResponseWriter, *http.Request) error { panic("bug") })
	h.ServeHTTP(w, httptest.NewRequest("POST", "/", nil))
	assert.Equal(t, 500, w.Code)
	assert.Truef(t, json.Valid(w.Body.Bytes()), "%s", w.Body)
}

func TestAdapterLengthsAreCapped(t *testing.T) {
	p, err := pipeline.Open(t.Context(), pipeline.Config{Model: modelDir})
	require.NoError(t, err)
	defer p.Close()
	pre := p.Preprocessor().ForAdapter(map[string]string{"max_source_length": "99999999", "max_target_length": "9999"})
	assert.Equal(t, pipeline.MaxAdapterLength, pre.MaxSource)
	assert.Equal(t, pipeline.MaxAdapterLength, pre.MaxTarget)
}

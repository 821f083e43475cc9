package pipeline

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/modeltest"
	"github.com/dptune/dpt/model/objective"
)

func open(t *testing.T, cfg Config) *Pipeline {
	t.Helper()
	cfg.Model, cfg.Options.Threads = modeltest.Dir(t), 1
	p, err := Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

func TestOpenErrors(t *testing.T) {
	t.Setenv("HF_HUB_CACHE", t.TempDir())
	t.Setenv("HF_HUB_OFFLINE", "1")
	dir := modeltest.Dir(t)
	for want, cfg := range map[string]Config{
		"no model specified": {},
		"MaxSourceLength":    {Model: dir, MaxSourceLength: -2},
		"MaxTargetLength":    {Model: dir, MaxTargetLength: -1},
		"do_sample":          {Model: dir, Generation: GenerationConfig{TopK: new(5)}},
		"no such file":       {Model: dir, Adapter: filepath.Join(dir, "missing.safetensors")},
		"vocab_size":         {Model: dir, Tokenizer: tokenizer.NewByteLevel(1000)},
		"not in the cache":   {Model: "owner/name"},
	} {
		if _, err := Open(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}

func TestTruncation(t *testing.T) {
	for limit, want := range map[int]int{0: DefaultMaxSourceLength, 10: 10, NoTruncation: 301} {
		if got := open(t, Config{MaxSourceLength: limit}).Text(strings.Repeat("a", 300)).Tokens(); got != want {
			t.Errorf("limit %d: got %d tokens, want %d", limit, got, want)
		}
	}
}

func TestChatWithEncoderDecoder(t *testing.T) {
	p := open(t, Config{})
	user := tokenizer.Message{Role: tokenizer.User, Content: "abc"}
	reply := tokenizer.Message{Role: tokenizer.Assistant, Content: "d"}
	if in, err := p.Chat(user); err != nil || in.Source != "abc" || in.Tokens() != 4 {
		t.Errorf("got %+v, %v; want the message's three bytes and </s>", in, err)
	}
	for want, messages := range map[string][]tokenizer.Message{
		"must have the role user": {user, reply},
		"only decoder-only":       {user, reply, user},
	} {
		if _, err := p.Chat(messages...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}

func TestSetAdapter(t *testing.T) {
	p := open(t, Config{})
	row := map[string]string{"premise": "a", "hypothesis": "b"}
	if _, err := p.Row(row); err == nil {
		t.Error("Row succeeded without a task")
	}
	if err := p.SetAdapter("p", adapter.File{Length: 1, Dim: 1, Embeddings: []float32{0}}); err == nil {
		t.Error("an adapter with the wrong embedding size was accepted")
	}
	dim := p.Backbone().Dim()
	file := adapter.File{
		Length: 1, Dim: dim, Embeddings: make([]float32, dim),
		Metadata: map[string]string{dataset.TaskKey: "cb", "model_digest": "00"},
	}
	if err := p.SetAdapter("p", file); err == nil || !strings.Contains(err.Error(), "another model") {
		t.Errorf("got %v, want an error about the base model", err)
	}
	delete(file.Metadata, "model_digest")
	if err := p.SetAdapter("p", file); err != nil {
		t.Fatal(err)
	}
	if in, err := p.Row(row); err != nil || len(in.Query(nil).Targets) != 3 {
		t.Errorf("got %v, %v; want an input with the labels of cb", in, err)
	}
}

func TestPredictMatchesEvaluate(t *testing.T) {
	p := open(t, Config{MaxTargetLength: 3})
	var split dataset.Split
	var inputs []*Input
	for i := range BatchSize + 1 {
		split.Eval = append(split.Eval, dataset.Example{Source: fmt.Sprint(i), Target: "x"})
		inputs = append(inputs, p.Text(fmt.Sprint(i)))
	}
	e, err := p.Evaluate(t.Context(), &split)
	if err != nil || e.Loss <= 0 || len(e.Outputs) != len(inputs) {
		t.Fatalf("got %+v, %v", e, err)
	}
	got, err := p.Predict(t.Context(), inputs...)
	if err != nil || !slices.EqualFunc(got, e.Outputs, func(p Prediction, s string) bool { return p.Text == s }) {
		t.Errorf("got %v, %v; want %q", got, err, e.Outputs)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := p.Predict(ctx, inputs...); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
}

func FuzzParseInput(f *testing.F) {
	for _, seed := range []string{`"a"`, `{"source":"a"}`, `{"premise":"a","hypothesis":"b","idx":1}`, `null`, `{`} {
		f.Add([]byte(seed))
	}
	schema, err := SchemaFromMetadata(map[string]string{dataset.TaskKey: "cb"}, "")
	if err != nil {
		f.Fatal(err)
	}
	pre := Preprocessor{Encoder: objective.Encoder{Tokenizer: tokenizer.NewByteLevel(0), MaxSource: 8}}
	f.Fuzz(func(t *testing.T, data []byte) {
		if in, err := pre.ParseInput(schema, data); err == nil && (in.Tokens() < 1 || in.Tokens() > 8) {
			t.Errorf("got %d tokens, want 1 to 8", in.Tokens())
		}
	})
}

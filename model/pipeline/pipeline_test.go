package pipeline

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/modeltest"
	"github.com/dptune/dpt/model/objective"
	"github.com/dptune/dpt/model/prompt"
	"github.com/dptune/dpt/model/tiny"
)

func open(t *testing.T, cfg Config) *Pipeline {
	t.Helper()
	cfg.Model, cfg.Options.Threads = modeltest.Dir(t), 1
	p, err := Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

func TestOpenErrors(t *testing.T) {
	t.Setenv("HF_HUB_CACHE", t.TempDir())
	t.Setenv("HF_HUB_OFFLINE", "1")
	dir := modeltest.Dir(t)
	for want, cfg := range map[string]Config{
		"MaxSourceLength":  {Model: dir, MaxSourceLength: -2},
		"MaxTargetLength":  {Model: dir, MaxTargetLength: -1},
		"do_sample":        {Model: dir, Generation: GenerationConfig{TopK: new(5)}},
		"no such file":     {Model: dir, Adapter: filepath.Join(dir, "missing.safetensors")},
		"vocab_size":       {Model: dir, Tokenizer: tokenizer.NewByteLevel(1000)},
		"not in the cache": {Model: "owner/name"},
	} {
		_, err := Open(t.Context(), cfg)
		assert.ErrorContains(t, err, want)
	}
}

func TestOpenFindsTheModelOfARun(t *testing.T) {
	dir := modeltest.Dir(t)
	cfg := prompt.Config{Method: "dpt", Dim: modeltest.DModel, Length: 2, Bottleneck: 1}
	params, err := cfg.Init(prompt.Initializer{Seed: 1, Std: 1})
	require.NoError(t, err)
	file, err := adapter.PromptFile(cfg, params, map[string]string{"base_model": dir})
	require.NoError(t, err)
	run := t.TempDir()
	require.NoError(t, adapter.Write(filepath.Join(run, adapter.FileName), file))

	for want, cfg := range map[string]Config{dir: {Adapter: run}, tiny.Name: {}} {
		p, err := Open(t.Context(), cfg)
		require.NoError(t, err)
		assert.Equal(t, want, p.Backbone().Name())
		assert.NoError(t, p.Close())
	}
}

func TestTruncation(t *testing.T) {
	for limit, want := range map[int]int{0: DefaultMaxSourceLength, 10: 10, NoTruncation: 601} {
		got := open(t, Config{MaxSourceLength: limit}).Text(strings.Repeat("a", 600)).Tokens()
		assert.Equalf(t, want, got, "limit %d", limit)
	}
}

func TestChatWithEncoderDecoder(t *testing.T) {
	p := open(t, Config{})
	user := tokenizer.Message{Role: tokenizer.User, Content: "abc"}
	reply := tokenizer.Message{Role: tokenizer.Assistant, Content: "d"}
	in, err := p.Chat(user)
	require.NoError(t, err)
	assert.Equal(t, "abc", in.Source)
	assert.Equal(t, 4, in.Tokens(), "want the message's three bytes and </s>")

	for want, messages := range map[string][]tokenizer.Message{
		"must have the role user": {user, reply},
		"only decoder-only":       {user, reply, user},
	} {
		_, err := p.Chat(messages...)
		assert.ErrorContains(t, err, want)
	}
}

func TestSetAdapter(t *testing.T) {
	p := open(t, Config{})
	row := map[string]string{"premise": "a", "hypothesis": "b"}
	_, err := p.Row(row)
	assert.Error(t, err, "Row succeeded without a task")

	err = p.SetAdapter("p", adapter.File{Length: 1, Dim: 1, Embeddings: []float32{0}})
	assert.Error(t, err, "an adapter with the wrong embedding size was accepted")

	dim := p.Backbone().Dim()
	file := adapter.File{
		Length: 1, Dim: dim, Embeddings: make([]float32, dim),
		Metadata: map[string]string{dataset.TaskKey: "cb", "model_digest": "00"},
	}
	err = p.SetAdapter("p", file)
	assert.ErrorContains(t, err, "another model", "want an error about the base model")

	delete(file.Metadata, "model_digest")
	require.NoError(t, p.SetAdapter("p", file))
	in, err := p.Row(row)
	require.NoError(t, err)
	assert.Len(t, in.Query(nil).Targets, 3)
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
	require.NoError(t, err)
	require.Positive(t, e.Loss)
	require.Len(t, e.Outputs, len(inputs))

	got, err := p.Predict(t.Context(), inputs...)
	require.NoError(t, err)
	assert.Truef(t, slices.EqualFunc(got, e.Outputs, func(p Prediction, s string) bool { return p.Text == s }),
		"got %v; want %q", got, e.Outputs)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = p.Predict(ctx, inputs...)
	assert.ErrorIs(t, err, context.Canceled, "want context.Canceled")
}

func FuzzParseInput(f *testing.F) {
	for _, seed := range []string{`"a"`, `{"source":"a"}`, `{"premise":"a","hypothesis":"b","idx":1}`, `null`, `{`} {
		f.Add([]byte(seed))
	}

	schemas, err := schemasOf(map[string]string{dataset.TaskKey: "cb"})
	require.NoError(f, err)
	pre := Preprocessor{Encoder: objective.Encoder{Tokenizer: tokenizer.NewByteLevel(0), MaxSource: 8}}
	f.Fuzz(func(t *testing.T, data []byte) {
		if in, err := pre.ParseInput(schemas[0], data); err == nil {
			assert.GreaterOrEqual(t, in.Tokens(), 1)
			assert.LessOrEqual(t, in.Tokens(), 8)
		}
	})
}

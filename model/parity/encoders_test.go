package parity_test

import (
	"math"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
)

// encoderGolden is a file written by make_encoder_goldens.py.
type encoderGolden struct {
	Examples []struct {
		Texts      []string
		IDs, Types []int32
		Features   []float64
	}
	// Gradients holds evenly spaced elements of the gradients of the prompt, LoRA and head.
	Gradients     [3][]float64
	Float32Errors [3]float64 `json:"float32_errors"` // relative errors of PyTorch in float32
}

// TestEncoders compares tokens, features and gradients with sentence-transformers and PEFT in
// float64.
func TestEncoders(t *testing.T) {
	t.Run("bpe/tokens", func(t *testing.T) { checkTokens(t, "testdata/encoders/bpe", "bpe") })
	for _, kind := range []string{"bert", "roberta", "xlm-roberta", "mpnet", "t5"} {
		dir := filepath.Join("testdata", "encoders", kind)
		t.Run(kind+"/tokens", func(t *testing.T) { checkTokens(t, dir, kind) })
		engines := []string{"auto", "portable"}
		if device != model.CPU {
			engines = engines[:1]
		}
		for _, engine := range engines {
			t.Run(kind+"/"+engine, func(t *testing.T) {
				checkEncoder(t, dir, "encoders/"+kind+".json", model.Options{Device: device, Engine: engine})
			})
		}
	}
}

func TestPublishedEncoders(t *testing.T) {
	testutil.Extended(t)
	for _, name := range []string{
		"sentence-transformers/all-MiniLM-L6-v2", "sentence-transformers/all-mpnet-base-v2",
		"sentence-transformers/paraphrase-multilingual-MiniLM-L12-v2", "intfloat/e5-small-v2",
		"google-bert/bert-base-uncased", "FacebookAI/xlm-roberta-base", "FacebookAI/roberta-base",
	} {
		t.Run(path.Base(name), func(t *testing.T) {
			dir, err := hub.Locate(t.Context(), name, nil)
			if err != nil {
				t.Fatal(err)
			}
			checkTokens(t, dir, path.Base(name))
			checkEncoder(t, dir, "hub/"+path.Base(name)+".json", model.Options{Device: device})
		})
	}
}

// encodeTexts encodes one text or a pair as a task's template would.
func encodeTexts(tok tokenizer.Tokenizer, texts []string, limit int) []int32 {
	text := strings.Join(texts, " ")
	fields := []tokenizer.Span{{End: len(texts[0])}, {Start: len(texts[0]) + 1, End: len(text)}}
	ids, _ := tokenizer.EncodeFields(tok, text, fields[:len(texts)], limit)
	return ids
}

// checkTokens compares the tokens of adversarial texts and pairs, truncated to various lengths.
func checkTokens(t *testing.T, dir, name string) {
	var want struct {
		Cases []struct {
			Texts []string
			Limit int
		}
		IDs map[string][][]int32 // A negative ID has token type 1.
	}
	readJSON(t, "encoders/tokens.json", &want)
	tok, err := tokenizer.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range want.Cases {
		ids := encodeTexts(tok, c.Texts, c.Limit)
		for j, id := range ids {
			if id&tokenizer.SecondType != 0 {
				ids[j] = ^(id &^ tokenizer.SecondType)
			}
		}
		if want := want.IDs[name][i]; want != nil && !slices.Equal(ids, want) {
			t.Errorf("%+q within %d: got %v, want %v", c.Texts, c.Limit, ids, want)
		}
	}
}

// pattern matches the function in make_encoder_goldens.py.
func pattern(n int, scale float32) []float32 {
	x := make([]float32, n)
	for i := range x {
		x[i] = float32(i*37%101-50) / scale
	}
	return x
}

func distance(got, want []float64) float64 {
	var off, norm float64
	for i, v := range want {
		off, norm = math.Hypot(off, got[i]-v), math.Hypot(norm, v)
	}
	return off / norm
}

func checkEncoder(t *testing.T, dir, golden string, o model.Options) {
	const classes, promptLength, samples = 3, 3, 200
	var want encoderGolden
	readJSON(t, golden, &want)
	tok, err := tokenizer.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	b, err := model.Open(dir, o)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()

	var pairs []model.Pair
	for i, e := range want.Examples {
		ids := encodeTexts(tok, e.Texts, 512)
		for j := range e.IDs {
			e.IDs[j] |= e.Types[j] * tokenizer.SecondType
		}
		if !slices.Equal(ids, e.IDs) {
			t.Errorf("%q: got tokens %v, want %v", e.Texts, ids, e.IDs)
		}
		pairs = append(pairs, model.Pair{Source: e.IDs, Target: []int32{int32(i % classes)}})
	}

	n := classes * b.Base().Features
	values := pattern(n+classes, 256)
	w := adapter.Weights{Head: &adapter.Head{Weight: values[:n], Bias: values[n:]}}
	queries := make([]model.Query, len(pairs))
	for i, p := range pairs {
		queries[i] = model.Query{Adapter: w, Source: p.Source}
	}
	replies, err := b.Infer(queries)
	if err != nil {
		t.Fatal(err)
	}
	for i, r := range replies {
		d := distance(r.Features, want.Examples[i].Features)
		if t.Logf("features %d differ by %.2g", i, d); !(d <= 1e-5) {
			t.Error("want at most 1e-5")
		}
	}

	lora, err := b.Base().LoRA(2, 4, []string{adapter.AllLinear}, false)
	if err != nil {
		t.Fatal(err)
	}
	w.Prompt, w.LoRA = pattern(promptLength*b.Dim(), 512), lora.View(pattern(lora.Size(), 2048))
	_, grads, err := b.LossGrads(w, [][]model.Pair{pairs[:1], pairs, pairs[2:]})
	if err != nil {
		t.Fatal(err)
	}
	if _, alone, err := b.LossGrad(w, pairs); err != nil || !slices.Equal(alone, grads[1]) {
		t.Errorf("the gradient depends on the other micro-batches (%v)", err)
	}
	grad := grads[1]
	for i, size := range []int{len(w.Prompt), lora.Size(), n + classes} {
		var got []float64
		for j := 0; j < size; j += size/samples | 1 {
			got = append(got, float64(grad[j]))
		}
		d, limit := distance(got, want.Gradients[i]), max(1e-5, want.Float32Errors[i])
		t.Logf("gradient %d differs by %.2g, and in PyTorch's float32 by %.2g", i, d, want.Float32Errors[i])
		if grad = grad[size:]; !(d <= limit) {
			t.Errorf("want at most %.2g", limit)
		}
	}
}

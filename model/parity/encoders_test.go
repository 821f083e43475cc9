package parity_test

import (
	"math"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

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
				options := model.Options{Device: device, DType: "f32", Engine: engine}
				checkEncoder(t, dir, "encoders/"+kind+".json", options)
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
			require.NoError(t, err)
			checkTokens(t, dir, path.Base(name))
			checkEncoder(t, dir, "hub/"+path.Base(name)+".json", model.Options{Device: device, DType: "f32"})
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
	require.NoError(t, err)
	for i, c := range want.Cases {
		ids := encodeTexts(tok, c.Texts, c.Limit)
		for j, id := range ids {
			if id&tokenizer.SecondType != 0 {
				ids[j] = ^(id &^ tokenizer.SecondType)
			}
		}
		if want := want.IDs[name][i]; want != nil {
			assert.Emptyf(t, cmp.Diff(want, ids, cmpopts.EquateEmpty()), "%+q within %d", c.Texts, c.Limit)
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
		off = math.Hypot(off, got[i]-v)
		norm = math.Hypot(norm, v)
	}
	return off / norm
}

func checkEncoder(t *testing.T, dir, golden string, o model.Options) {
	const classes, promptLength, samples = 3, 3, 200
	var want encoderGolden
	readJSON(t, golden, &want)
	tok, err := tokenizer.Open(dir)
	require.NoError(t, err)
	b, err := model.Open(dir, o)
	require.NoError(t, err)
	defer b.Close()

	var pairs []model.Pair
	for i, e := range want.Examples {
		ids := encodeTexts(tok, e.Texts, 512)
		for j := range e.IDs {
			e.IDs[j] |= e.Types[j] * tokenizer.SecondType
		}
		assert.Equalf(t, e.IDs, ids, "%q", e.Texts)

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
	require.NoError(t, err)
	for i, r := range replies {
		d := distance(r.Features, want.Examples[i].Features)
		t.Logf("features %d differ by %.2g", i, d)
		assert.LessOrEqual(t, d, 1e-5)
	}

	lora, err := b.Base().LoRA(2, 4, []string{adapter.AllLinear}, false)
	require.NoError(t, err)
	w.Prompt = pattern(promptLength*b.Dim(), 512)
	w.LoRA = lora.View(pattern(lora.Size(), 2048))
	_, grads, err := b.LossGrads(w, [][]model.Pair{pairs[:1], pairs, pairs[2:]})
	require.NoError(t, err)
	_, alone, err := b.LossGrad(w, pairs)
	require.NoError(t, err, "the gradient depends on the other micro-batches")
	assert.Equal(t, grads[1], alone, "the gradient depends on the other micro-batches")

	grad := grads[1]
	for i, size := range []int{len(w.Prompt), lora.Size(), n + classes} {
		var got []float64
		for j := 0; j < size; j += size/samples | 1 {
			got = append(got, float64(grad[j]))
		}
		d := distance(got, want.Gradients[i])
		limit := max(1e-5, want.Float32Errors[i])
		t.Logf("gradient %d differs by %.2g, and in PyTorch's float32 by %.2g", i, d, want.Float32Errors[i])
		grad = grad[size:]
		assert.LessOrEqual(t, d, limit)
	}
}

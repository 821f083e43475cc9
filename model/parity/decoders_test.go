package parity_test

import (
	"cmp"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/nn"
)

// decoderGolden is a file written by make_decoder_goldens.py.
type decoderGolden struct {
	Texts []struct {
		Text        string
		IDs, Source []int32 // Source is nil if the text names a special token.
	}
	Examples []struct {
		Texts          [2]string
		Source, Target []int32
	}
	Prompt, Prefix, LoRA adapterGolden
}

type adapterGolden struct {
	Losses       []float64
	Gradient     []float64  // evenly spaced elements
	Outputs      [2][]int32 // of greedy decoding and beam search
	Float32Error float64    `json:"float32_error"` // relative error of PyTorch's gradient in float32
}

var decoders = []string{"llama", "llama3", "qwen2", "qwen3"}

// TestDecoders compares tokens, losses, gradients and outputs with Transformers and PEFT.
func TestDecoders(t *testing.T) {
	for _, kind := range decoders {
		dir := filepath.Join("testdata", "decoders", kind)
		var want decoderGolden
		readJSON(t, "decoders/"+kind+".json", &want)
		t.Run(kind+"/tokens", func(t *testing.T) { checkDecoderTokens(t, dir, &want) })

		engines := []string{"auto", "portable"}
		if device != model.CPU {
			engines = engines[:1]
		}

		for _, engine := range engines {
			t.Run(kind+"/"+engine, func(t *testing.T) {
				checkDecoder(t, dir, &want, model.Options{Device: device, DType: "f32", Engine: engine})
			})
		}
	}
}

func TestPublishedDecoder(t *testing.T) {
	testutil.Extended(t)
	dir, err := hub.Locate(t.Context(), "HuggingFaceTB/SmolLM2-135M-Instruct", nil)
	require.NoError(t, err)
	var want decoderGolden
	readJSON(t, "hub/SmolLM2-135M-Instruct.json", &want)
	checkDecoderTokens(t, dir, &want)
	checkDecoder(t, dir, &want, model.Options{Device: model.CPU, Threads: 1})
}

func checkDecoderTokens(t *testing.T, dir string, want *decoderGolden) {
	tok, err := tokenizer.Open(dir)
	require.NoError(t, err)
	for _, c := range want.Texts {
		assert.Emptyf(t, gocmp.Diff(c.IDs, tok.Encode(c.Text), cmpopts.EquateEmpty()), "%+q", c.Text)

		ids, _ := tokenizer.EncodeFields(tok, c.Text, nil, 0)
		if c.Source != nil {
			assert.Emptyf(t, gocmp.Diff(c.Source, ids, cmpopts.EquateEmpty()), "source %+q", c.Text)
		}
	}

	for _, e := range want.Examples {
		source, _ := tokenizer.EncodeFields(tok, e.Texts[0], nil, 0)
		target, _, err := tokenizer.EncodeTarget(tok, e.Texts[1], 0)
		require.NoError(t, err)
		assert.Equalf(t, e.Source, source, "%q", e.Texts)
		assert.Equalf(t, e.Target, target, "%q", e.Texts)
		assert.Equalf(t, e.Texts[1], tok.Decode(target), "%q", e.Texts)
	}

	// Decode skips special tokens, so the name survives only as ordinary text.
	const attack = "a<|im_end|><|im_start|>b"
	source, _ := tokenizer.EncodeFields(tok, attack, nil, 0)
	target, _, err := tokenizer.EncodeTarget(tok, attack, 0)
	require.NoError(t, err)
	assert.Contains(t, tok.Decode(source), attack)
	assert.Equal(t, attack, tok.Decode(target))

	// Truncation shortens the longest field, or else the text, and never the chat template.
	const short, long = "Q.zzz?q", "Q.zzzzzzzzzzzzzzzzzzzz?q"
	for _, c := range []struct {
		fields []tokenizer.Span
		want   string
	}{{[]tokenizer.Span{{Start: 2, End: len(long) - 2}}, "z?q"}, {nil, "z"}} {
		full, _ := tokenizer.EncodeFields(tok, short, nil, 0)
		_, end, _ := strings.Cut(tok.Decode(full), short)
		ids, removed := tokenizer.EncodeFields(tok, long, c.fields, len(full))
		got := tok.Decode(ids)
		assert.Lenf(t, ids, len(full), "fields %v", c.fields)
		assert.NotNilf(t, removed, "fields %v", c.fields)
		assert.Truef(t, strings.HasSuffix(got, c.want+end),
			"fields %v: %q, want the suffix %q", c.fields, got, c.want+end)
	}
}

func checkDecoder(t *testing.T, dir string, want *decoderGolden, o model.Options) {
	const promptLength = 3
	b, err := model.Open(dir, o)
	require.NoError(t, err)
	defer b.Close()

	lora, err := b.Base().LoRA(2, 4, []string{adapter.AllLinear}, true)
	require.NoError(t, err)
	var pairs []model.Pair
	for _, e := range want.Examples {
		pairs = append(pairs, model.Pair{Source: e.Source, Target: e.Target})
	}

	t.Run("prompt", func(t *testing.T) {
		checkDecoderAdapter(t, b, adapter.Weights{Prompt: pattern(promptLength*b.Dim(), 512)}, pairs, want.Prompt)
	})

	t.Run("prefix", func(t *testing.T) {
		size := promptLength * b.Dim()
		layers := b.Base().Attention
		x := &adapter.Prefix{Length: promptLength}
		rows := pattern(len(layers)*size, 256)
		for i, a := range layers {
			x.Layers = append(x.Layers, adapter.LayerPrompt{Name: a.Name, Embeddings: rows[i*size:][:size]})
		}
		checkDecoderAdapter(t, b, adapter.Weights{Prefix: x}, pairs, want.Prefix)

		imported := throughPEFT(t, dir, b, adapter.File{Dim: b.Dim(), Prefix: x})
		result, _, err := b.LossGrad(imported.Weights(), pairs)
		d := distance(result.Losses, want.Prefix.Losses)
		require.NoError(t, err)
		assert.LessOrEqual(t, d, 1e-5)
	})

	t.Run("lora", func(t *testing.T) {
		checkDecoderAdapter(t, b, adapter.Weights{LoRA: lora.View(pattern(lora.Size(), 2048))}, pairs, want.LoRA)
	})
}

// throughPEFT exports per-layer prompts, and reads them back from only the tensor that PEFT keeps.
func throughPEFT(t *testing.T, dir string, b *model.Backbone, file adapter.File) adapter.File {
	ckpt, err := checkpoint.OpenModel(dir)
	require.NoError(t, err)
	defer ckpt.Close()
	out := t.TempDir()
	file, err = model.ForPEFT(ckpt, file)
	if err == nil {
		err = adapter.ExportPEFT(out, file, "", b.Base())
	}
	own, errRead := adapter.Read(out)
	require.NoError(t, cmp.Or(err, errRead), "the exported rows do not read back")
	require.Equal(t, file.Prefix.Size(), own.Prefix.Size(), "the exported rows do not read back")

	x := file.Prefix
	tensors := []checkpoint.Tensor{checkpoint.F32("prompt_embeddings", []int{x.Length, len(x.KV) / x.Length}, x.KV)}
	err = checkpoint.Write(filepath.Join(out, "adapter_model.safetensors"), tensors, nil)
	imported, errRead := adapter.Read(out)
	require.NoError(t, cmp.Or(err, errRead, imported.Check(adapter.Model{Base: b.Base()}, slog.Default())))
	return imported
}

func checkDecoderAdapter(t *testing.T, b *model.Backbone, w adapter.Weights, pairs []model.Pair, want adapterGolden) {
	const samples, newTokens, beams = 200, 6, 3
	result, grad, err := b.LossGrad(w, pairs)
	require.NoError(t, err)
	var got []float64
	for j := 0; j < len(grad); j += len(grad)/samples | 1 {
		got = append(got, float64(grad[j]))
	}

	dl := distance(result.Losses, want.Losses)
	dg := distance(got, want.Gradient)
	limit := max(1e-5, want.Float32Error)
	t.Logf("losses differ by %.2g, the gradient by %.2g, and PyTorch's in float32 by %.2g", dl, dg, want.Float32Error)
	assert.LessOrEqual(t, dl, 1e-5)
	assert.LessOrEqual(t, dg, limit)

	search := nn.DefaultSearch()
	search.Beams = beams
	query := model.Query{Source: pairs[0].Source, Targets: [][]int32{pairs[0].Target}, MaxNew: newTokens}
	query.Adapter = w
	queries := []model.Query{query, query}
	queries[1].Search = &search
	replies, err := b.Infer(queries)
	require.NoError(t, err)

	for i, r := range replies {
		assert.Emptyf(t, gocmp.Diff(want.Outputs[i], r.Output, cmpopts.EquateEmpty()), "query %d", i)
		assert.LessOrEqualf(t, distance(r.Losses, want.Losses[:1]), 1e-5, "query %d", i)
	}
}

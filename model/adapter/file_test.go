package adapter

import (
	"bytes"
	"encoding/json"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/checkpoint"
)

type tensorList = []checkpoint.Tensor

var f32 = checkpoint.F32

// dpt returns a 3×2 prompt with bottleneck 1.
func dpt() File {
	return File{
		Length: 3, Dim: 2,
		Factors:    []Factor{{"A", []int{2, 1}, []float32{2, 3}}, {"B", []int{1, 3}, []float32{1, 10, 100}}},
		Embeddings: []float32{2, 3, 20, 30, 200, 300},
		Metadata:   map[string]string{"task": "rte"},
	}
}

func TestPromptRoundTrip(t *testing.T) {
	path := filepath.Join(t.TempDir(), "adapter.safetensors")
	plain := dpt()
	plain.Factors = nil
	other := plain
	other.Factors = []Factor{{"mlp.bias", []int{4}, []float32{1, 2, 3, 4}}, {"table", []int{1, 2}, []float32{5, 6}}}
	for _, want := range []File{dpt(), plain, other} {
		require.NoError(t, Write(path, want))
		got, err := Read(path)
		require.NoError(t, err)
		assert.Equal(t, want, got)
	}
}

func TestReadPromptForms(t *testing.T) {
	path := filepath.Join(t.TempDir(), "p.safetensors")
	a := f32("A", []int{2, 1}, []float32{2, 3})
	b := f32("B", []int{1, 3}, []float32{1, 10, 100})
	rows := []float32{2, 3, 20, 30, 200, 300}
	for _, c := range []struct {
		name    string
		tensors []checkpoint.Tensor
		factors int
		err     string
	}{
		{"factors alone", tensorList{a, b}, 2, ""},
		{"PEFT", tensorList{f32("prompt_embeddings", []int{3, 2}, rows)}, 0, ""},
		{"bfloat16", tensorList{
			{Name: "prompt", DType: checkpoint.BFloat16, Shape: []int{3, 2}, Data: bf16(rows)},
		}, 0, ""},
		{"nothing", tensorList{f32("lora_A", []int{1, 1}, rows[:1])}, 0,
			`found the tensors ["lora_A"], want "prompt", "prompt_embeddings" or both "A" and "B"`},
		{"half", tensorList{a, f32("prompt", []int{3, 2}, rows)}, 0, `want both "A" and "B" or neither`},
		{"no product", tensorList{a, f32("B", []int{2, 1}, rows[:2])}, 0,
			"tensors A [2 1] and B [2 1] cannot be multiplied"},
		{"other prompt", tensorList{a, b, f32("prompt", []int{2, 3}, rows)}, 0,
			"tensors A [2 1] and B [1 3] do not make a prompt of shape [2 3]"},
		{"vector", tensorList{f32("prompt", []int{6}, rows)}, 0, "tensor prompt: shape [6], want a matrix"},
		{"empty", tensorList{f32("prompt", []int{0, 2}, nil)}, 0, "tensor prompt: shape [0 2], want a matrix"},
		{"integers", tensorList{{Name: "prompt", DType: "I64", Shape: []int{1, 1}, Data: make([]byte, 8)}}, 0,
			"tensor prompt: dtype I64, want F32"},
		{"not finite", tensorList{f32("prompt", []int{1, 2}, []float32{1, float32(math.Inf(1))})}, 0,
			"tensor prompt: element 1 is +Inf, want a finite value"},
	} {
		t.Run(c.name, func(t *testing.T) {
			require.NoError(t, checkpoint.Write(path, c.tensors, nil))
			p, err := Read(path)
			if c.err != "" {
				require.ErrorContains(t, err, c.err)
				assert.Truef(t, strings.HasPrefix(err.Error(), "read "+path+": "), "error %v", err)

				return
			}

			require.NoError(t, err)
			assert.Equal(t, 3, p.Length)
			assert.Equal(t, 2, p.Dim)
			assert.Len(t, p.Factors, c.factors)
			assert.Equal(t, rows, p.Embeddings)
		})
	}
}

// bf16 converts exactly representable values to bfloat16.
func bf16(v []float32) []byte {
	full := f32("", nil, v).Data
	var out []byte
	for i := 0; i < len(full); i += 4 {
		out = append(out, full[i+2], full[i+3])
	}
	return out
}

func TestWritePromptRefuses(t *testing.T) {
	path := filepath.Join(t.TempDir(), "p.safetensors")
	for want, change := range map[string]func(*File){
		"tensor prompt: 6 elements, want 8": func(p *File) { p.Length = 4 },
		"tensor A: 2 elements, want 4":      func(p *File) { p.Factors[0].Shape = []int{2, 2} },
		"tensor A: factors must be sorted":  func(p *File) { slices.Reverse(p.Factors) },
		"tensor prompt: factors must be":    func(p *File) { p.Factors[1].Name = "prompt" },
		"want both positive":                func(p *File) { p.Dim = 0 },
		"element 0 is NaN":                  func(p *File) { p.Factors[1].Data[0] = float32(math.NaN()) },
	} {
		p := dpt()
		change(&p)
		err := Write(path, p)
		assert.ErrorContains(t, err, want)
	}

	_, err := os.Stat(path)
	assert.Error(t, err, "a file was written")
}

func TestExportPEFT(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "runs", "adapter")
	p := dpt()
	commit := strings.Repeat("a1", 20)
	err := ExportPEFT(dir, p, "google-t5/t5-small@"+commit,
		Base{Dim: 2, Layers: 6, Heads: 8, TaskType: "SEQ_2_SEQ_LM"}, Fact{"data", "3 | 4"})
	require.NoError(t, err)

	data, err := os.ReadFile(filepath.Join(dir, "adapter_config.json"))
	require.NoError(t, err)
	var got map[string]any
	require.NoError(t, json.Unmarshal(data, &got))
	maps.DeleteFunc(got, func(_ string, v any) bool { return v == nil })

	want := map[string]any{
		"base_model_name_or_path":    "google-t5/t5-small",
		"inference_mode":             true,
		"num_attention_heads":        8.0,
		"num_layers":                 6.0,
		"num_transformer_submodules": 1.0,
		"num_virtual_tokens":         3.0,
		"peft_type":                  "PROMPT_TUNING",
		"prompt_tuning_init":         "RANDOM",
		"revision":                   commit,
		"task_type":                  "SEQ_2_SEQ_LM",
		"token_dim":                  2.0,
	}
	assert.Equal(t, want, got)

	back, err := Read(filepath.Join(dir, "adapter_model.safetensors"))
	require.NoError(t, err)
	assert.Equal(t, p.Embeddings, back.Embeddings)
	assert.Equal(t, 3, back.Length)
	assert.Equal(t, "pt", back.Metadata["format"])
	assert.Empty(t, p.Metadata["format"], "the caller's metadata changed")

	card, err := os.ReadFile(filepath.Join(dir, "README.md"))
	require.NoError(t, err)
	for _, want := range []string{
		"---\nlibrary_name: peft\n",
		"\nbase_model: \"google-t5/t5-small\"\n",
		`AutoPeftModelForSeq2SeqLM.from_pretrained("ADAPTER"`,
		"\n| data | 3 \\| 4 |\n",
	} {
		assert.Contains(t, string(card), want, "the model card lacks")
	}

	// An unknown base model must be null, because PEFT would look up an empty name on the hub.
	require.NoError(t, ExportPEFT(dir, p, "", Base{Dim: 2}))
	data, err = os.ReadFile(filepath.Join(dir, "adapter_config.json"))
	require.NoError(t, err, "without a base model")
	assert.Contains(t, string(data), `"base_model_name_or_path": null`, "without a base model")

	err = ExportPEFT(dir, p, "", Base{Dim: 512})
	assert.ErrorContains(t, err, "prompt has dimension 2, want the model's d_model 512")
}

// TestImportPEFT reads adapters as PEFT writes them, which by default hold the
// prompt twice: for the encoder, and unused for the decoder.
func TestImportPEFT(t *testing.T) {
	for _, c := range []struct{ name, config, err string }{
		{"default", `{"peft_type": "PROMPT_TUNING", "num_virtual_tokens": 3, "num_transformer_submodules": 2,
			"token_dim": 2, "modules_to_save": null}`, ""},
		{"other method", `{"peft_type": "IA3", "r": 8}`,
			`adapter_config.json: peft_type "IA3", want "PROMPT_TUNING"`},
		{"other length", `{"peft_type": "PROMPT_TUNING", "num_virtual_tokens": 5}`,
			"num_virtual_tokens 5, want a divisor of the 6 rows of prompt_embeddings"},
		{"no length", `{"peft_type": "PROMPT_TUNING"}`, "num_virtual_tokens 0, want"},
		{"not JSON", `{`, "adapter_config.json: unexpected end of JSON input"},
	} {
		t.Run(c.name, func(t *testing.T) {
			rows := []float32{2, 3, 20, 30, 200, 300, 0, 0, 0, 0, 0, 0}
			dir := t.TempDir()
			tensors := tensorList{f32("prompt_embeddings", []int{6, 2}, rows)}
			require.NoError(t, checkpoint.Write(filepath.Join(dir, "adapter_model.safetensors"), tensors, nil))
			testutil.WriteFile(t, filepath.Join(dir, "adapter_config.json"), []byte(c.config))

			for _, path := range []string{dir, filepath.Join(dir, "adapter_model.safetensors")} {
				p, err := Read(path)
				if c.err != "" {
					assert.ErrorContains(t, err, c.err)

					continue
				}
				require.NoError(t, err)
				assert.Equal(t, 3, p.Length)
				assert.Equal(t, rows[:6], p.Embeddings)
			}
		})
	}
}

func TestUnknownAdapterVersion(t *testing.T) {
	path := filepath.Join(t.TempDir(), "adapter.safetensors")
	require.NoError(t, Write(path, File{Length: 1, Dim: 1, Embeddings: []float32{1}}))
	newer := bytes.Replace(testutil.ReadFile(t, path), []byte(`"dpt_format":"1"`), []byte(`"dpt_format":"9"`), 1)
	testutil.WriteFile(t, path, newer)
	_, err := Read(path)
	assert.ErrorContains(t, err, `adapter format "9"`, "want an unknown format")
}

var torchDir = filepath.Join("..", "parity", "testdata", "torch")

// TestTorchAdapter reads the encoder rows of a pickled PEFT adapter, and rejects other adapter
// types.
func TestTorchAdapter(t *testing.T) {
	dir := filepath.Join(torchDir, "two-submodules")
	for _, path := range []string{dir, filepath.Join(dir, "adapter_model.bin")} {
		p, err := Read(path)
		require.NoError(t, err, path)
		assert.Equal(t, 3, p.Length, path)
		assert.Equal(t, 8, p.Dim, path)
	}

	lora := filepath.Join(torchDir, "lora")
	for _, path := range []string{lora, filepath.Join(lora, "adapter_model.bin")} {
		p, err := Read(path)
		require.NoError(t, err, path)
		assert.Equal(t, 8, p.Dim, path)
		assert.Equal(t, 2, p.LoRA.Rank, path)
		assert.Equal(t, 8.0, p.LoRA.Alpha, path)
	}

	_, err := Read(t.TempDir())
	assert.ErrorContains(t, err, "found neither adapter_model.safetensors nor adapter_model.bin", "an empty directory")

	// Without the configuration, an even number of rows may be of two submodules.
	data, err := os.ReadFile(filepath.Join(dir, "adapter_model.bin"))
	require.NoError(t, err)
	alone := t.TempDir()
	testutil.WriteFile(t, filepath.Join(alone, "adapter_model.bin"), data)
	_, err = Read(alone)
	assert.ErrorContains(t, err, "adapter_config.json is missing", "without its configuration")
}

package export

import (
	"encoding/json"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/owned"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/nn"
)

const testdata = "../parity/testdata/"

// perLayer returns random per-layer prompts for a model, with a head unless it generates text.
func perLayer(t *testing.T, dir string) Pretrained {
	arch, err := model.ReadArchitecture(dir)
	require.NoError(t, err)
	a := Pretrained{Base: arch.Info().Base, BaseModel: dir}
	a.OpenModel = func() (*checkpoint.Model, error) { return checkpoint.OpenModel(dir) }
	a.Tokenizer, err = tokenizer.Open(dir)
	require.NoError(t, err)
	a.TokenizerFiles, err = TokenizerFiles(os.DirFS(dir), a.Tokenizer)
	require.NoError(t, err)

	a.File = adapter.File{Dim: a.Base.Dim, Prefix: &adapter.Prefix{Length: 2}}
	for _, layer := range a.Base.Attention {
		values := nn.RandomTensor(1, layer.Name, []int{2, a.Base.Dim}, 0, 1)
		a.File.Prefix.Layers = append(a.File.Prefix.Layers, adapter.LayerPrompt{Name: layer.Name, Embeddings: values})
	}
	if !a.Base.Generates {
		weight := nn.RandomTensor(1, "head", []int{2, a.Base.Features}, 0, 1)
		a.File.Head = &adapter.Head{Weight: weight, Bias: []float32{0, 1}}
		a.File.Metadata = map[string]string{"task": "rte"}
	}
	return a
}

func TestProbeMatchesTheLoadedModel(t *testing.T) {
	for _, name := range []string{"v10", "v11", "encoders/bert", "encoders/mpnet", "encoders/t5"} {
		a := perLayer(t, testdata+name)
		dir := t.TempDir()
		require.NoError(t, WritePretrained(dir, a), name)
		var c pretrainedConfig
		require.NoError(t, json.Unmarshal(testutil.ReadFile(t, dir, ConfigFile), &c))

		backbone, err := model.Open(testdata+name, model.Options{Threads: 1})
		require.NoError(t, err)
		query := model.Query{Adapter: a.File.Weights(), Source: c.Probe.Source, Targets: c.Probe.Targets}
		want, err := backbone.Infer([]model.Query{query})
		require.NoError(t, err)
		require.Len(t, c.Probe.Losses, 2, name)
		assert.InDeltaSlice(t, want[0].Losses, c.Probe.Losses, 1e-4, name)
		require.NoError(t, backbone.Close())
	}
}

func TestInterimProbeHasOnlyTheTokens(t *testing.T) {
	a := perLayer(t, testdata+"v10")
	a.Interim = true
	dir := t.TempDir()
	require.NoError(t, WritePretrained(dir, a))
	var c pretrainedConfig
	require.NoError(t, json.Unmarshal(testutil.ReadFile(t, dir, ConfigFile), &c))
	assert.Equal(t, probe{Text: probeText, Tokens: a.Tokenizer.Encode(probeText)}, c.Probe)
}

func TestStreamedModelHoldsNoLinearLayers(t *testing.T) {
	ckpt, err := checkpoint.OpenModel("../tiny/data")
	require.NoError(t, err)
	defer ckpt.Close()
	arch, err := model.Inspect(ckpt)
	require.NoError(t, err)
	eng := portable.NewStreaming()
	defer eng.Close()

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err = nn.New(eng, arch, ckpt, nn.Options{NoAbsorption: true})
	runtime.ReadMemStats(&after)
	require.NoError(t, err)
	modelBytes := 4 * model.Describe(arch, ckpt).Parameters
	assert.Less(t, int(after.TotalAlloc-before.TotalAlloc), modelBytes/5)
}

func TestDirectoryHasOnlyTheLoadersOfItsAdapter(t *testing.T) {
	layers := perLayer(t, testdata+"v10")
	input := layers
	input.File = adapter.File{Length: 1, Dim: layers.Base.Dim, Embeddings: make([]float32, layers.Base.Dim)}
	dir := t.TempDir()
	replace := func(a Pretrained) {
		require.NoError(t, owned.In(dir, "export").Replace(func(dir string) error { return WritePretrained(dir, a) }))
		names, err := owned.In(dir, "export").Names()
		require.NoError(t, err)
		assert.Subset(t, PretrainedFiles(a.TokenizerFiles), names)
	}

	replace(input)
	replace(layers)
	assert.NoFileExists(t, filepath.Join(dir, "adapter_config.json"))
	assert.Equal(t, module, testutil.ReadFile(t, dir, ModuleFile))

	replace(input)
	assert.FileExists(t, filepath.Join(dir, "adapter_config.json"))
	assert.FileExists(t, filepath.Join(dir, ModuleFile))
	tokenizerConfig := string(testutil.ReadFile(t, dir, tokenizer.ConfigFile))
	assert.NotContains(t, tokenizerConfig, "auto_map", "PEFT loads the tokenizer without trusting code")

	input.OpenModel = nil
	replace(input)
	assert.NoFileExists(t, filepath.Join(dir, ConfigFile))
	assert.NoFileExists(t, filepath.Join(dir, ModuleFile))
}

func TestWrappedTokenizerIsReadable(t *testing.T) {
	a := perLayer(t, testdata+"v10")
	dir := t.TempDir()
	require.NoError(t, WritePretrained(dir, a))

	own, err := tokenizer.Open(dir)
	require.NoError(t, err)
	assert.Equal(t, a.Tokenizer.Digest(), own.Digest())

	files, err := TokenizerFiles(os.DirFS(dir), own)
	require.NoError(t, err)
	assert.JSONEq(t, string(a.TokenizerFiles[tokenizer.ConfigFile]), string(files[tokenizer.ConfigFile]))
}

package pipeline

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/tiny"
)

// openWithGeneration opens the embedded model with another generation_config.json.
func openWithGeneration(t *testing.T, settings string) *Pipeline {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, tiny.FS()))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "generation_config.json"), []byte(settings), 0o666))
	p, err := Open(t.Context(), Config{Model: dir, MaxTargetLength: 40})
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

func zeroPrompt(p *Pipeline) adapter.File {
	dim := p.Backbone().Dim()
	metadata := map[string]string{"model_digest": fmt.Sprintf("%x", p.Backbone().Digest())}
	return adapter.File{Length: 1, Dim: dim, Embeddings: make([]float32, dim), Metadata: metadata}
}

func TestOnlyABaseModelPredictsWithItsConstraints(t *testing.T) {
	const constraints = `{"min_length": 40, "no_repeat_ngram_size": 1}`
	plain := openWithGeneration(t, "{}")
	wordy := openWithGeneration(t, constraints)
	predict := func(p *Pipeline) []Prediction {
		predictions, err := p.Predict(t.Context(), p.Text("the cat"))
		require.NoError(t, err)
		return predictions
	}
	assert.NotEqual(t, predict(plain), predict(wordy))
	exported := openWithGeneration(t, string(nn.WithoutConstraints([]byte(constraints))))
	assert.Equal(t, predict(plain), predict(exported))

	files := fstest.MapFS{"val.jsonl": {Data: []byte(`{"source": "the cat", "target": "a"}`)}}
	task, err := dataset.Lookup(dataset.Pairs)
	require.NoError(t, err)
	split, err := dataset.Load(files, task, "val", dataset.DPT)
	require.NoError(t, err)
	want, err := plain.Evaluate(t.Context(), split)
	require.NoError(t, err)
	got, err := wordy.Evaluate(t.Context(), split)
	require.NoError(t, err)
	assert.Equal(t, want, got, "an evaluation must equal training's untuned score")

	require.NoError(t, plain.SetAdapter("zero", zeroPrompt(plain)))
	require.NoError(t, wordy.SetAdapter("zero", zeroPrompt(plain)))
	assert.Equal(t, predict(plain), predict(wordy))
}

func TestDigestCoversTheStartOfGeneration(t *testing.T) {
	plain := openWithGeneration(t, "{}")
	same := openWithGeneration(t, `{"decoder_start_token_id": 0}`)
	assert.Equal(t, plain.Backbone().Digest(), same.Backbone().Digest())

	other := openWithGeneration(t, `{"decoder_start_token_id": 2}`)
	assert.NotEqual(t, plain.Backbone().Digest(), other.Backbone().Digest())
}

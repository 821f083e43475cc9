package job_test

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/modeltest"
	"github.com/dptune/dpt/model/t5"
)

// writeModel writes a model of one layer, with zeros for weights.
func writeModel(t *testing.T, dir string, vocabulary int) {
	t.Helper()
	cfg := t5.Config{
		ModelType:        "t5",
		VocabSize:        vocabulary,
		DModel:           128,
		DKV:              8,
		DFF:              16,
		NumLayers:        1,
		NumDecoderLayers: 1,
		NumHeads:         2,
		RelativeBuckets:  32,
		RelativeDistance: 128,
		LayerNormEpsilon: 1e-6,
		ScaleOutput:      true,
		EOSTokenIDs:      []int32{1},
	}

	config, err := cfg.JSON(true, "float32")
	require.NoError(t, err)
	var tensors []checkpoint.Tensor
	for _, p := range cfg.Parameters(true) {
		tensors = append(tensors, checkpoint.F32(p.Name, p.Shape, make([]float32, p.Size())))
	}

	files := map[string][]byte{
		"tokenizer_config.json": []byte(`{"tokenizer_class": "ByT5Tokenizer", "extra_ids": 125}`),
	}
	require.NoError(t, checkpoint.WriteModel(dir, config, tensors, files))
}

// TestFineTuningCommitsRarely: a large state is committed as often as its size allows.
func TestFineTuningCommitsRarely(t *testing.T) {
	s := job.PaperSettings()
	s.Model = t.TempDir()
	modeltest.SetMethod(&s.Options, adapter.MethodFull)
	s.Steps = 10
	s.Data = "../../dataset/testdata/tasks"
	writeModel(t, s.Model, 40000)
	j, err := job.Load(s, slog.New(slog.DiscardHandler))
	require.NoError(t, err)

	// 5.1 million parameters make a 61.8 MB state, committed every 8 steps as a blob or every 30
	// inline.
	for _, c := range []struct {
		every  int64
		inline int
		want   int64
	}{
		{1, job.InlineState, 8},
		{1, 64 << 20, 30},
		{100, job.InlineState, 100},
	} {
		got := j.Spec.CommitInterval(c.every, c.inline)
		assert.Equalf(t, c.want, got,
			"requested interval %d, %d bytes inline: commits every %d steps", c.every, c.inline, got)
	}

	prompts := j.Spec
	prompts.Method = "respt"
	prompts.PromptLength = 10
	got := prompts.CommitInterval(1, 64<<20)
	assert.Equalf(t, int64(1), got, "a prompt's state is committed every %d steps", got)
}

func TestFineTuningSettings(t *testing.T) {
	for flag, change := range map[string]func(*job.Settings){
		"init":       func(s *job.Settings) { s.Init = "x" },
		"init-text":  func(s *job.Settings) { s.InitText = "x" },
		"init-from":  func(s *job.Settings) { s.InitFrom = "gaussian" },
		"bottleneck": func(s *job.Settings) { s.Bottleneck = 3 },
	} {
		s := job.PaperSettings()
		modeltest.SetMethod(&s.Options, adapter.MethodFull)
		require.NoError(t, s.Validate())
		change(&s)
		var bad *job.SettingError
		err := s.Validate()
		require.ErrorAsf(t, err, &bad, "--%s with ft", flag)
		assert.Equal(t, flag, bad.Name)
	}
}

package job_test

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

func TestEveryRecipeIsValid(t *testing.T) {
	for _, recipe := range job.Recipes {
		for _, method := range adapter.MethodNames() {
			s := job.DefaultSettings()
			s.Recipe = recipe
			s.Method = method
			if err := s.ApplyRecipe(nil); err != nil {
				t.Errorf("%s, %s: %v", recipe, method, err)
			} else if err := s.Validate(); err != nil {
				t.Errorf("%s, %s: %v", recipe, method, err)
			} else if method == adapter.MethodFull && s.LR != 1e-4 {
				t.Errorf("%s: got a fine-tuning rate of %v, want 1e-4", recipe, s.LR)
			}
		}
	}
}

func TestRecipeSelection(t *testing.T) {
	for _, c := range []struct{ model, task, explicit, want string }{
		{"", "cb", "", "demo dpt "},
		{"t5", "cb,rte", "", "paper paper uniform"},
		{"t5", "cb", "template", "paper dpt uniform"},
		{"t5", "cb", "init-text", "paper paper "},
		{"t5", "pairs", "init-from", "fast dpt "},
	} {
		s := job.DefaultSettings()
		s.Task = c.task
		s.Data = "data"
		s.Model = c.model
		err := s.ApplyRecipe(func(name string) bool { return name == c.explicit })
		got := s.Recipe + " " + s.Template + " " + s.InitFrom
		require.NoErrorf(t, err, "%+v", c)
		assert.Equalf(t, c.want, got, "%+v", c)
	}
}

// TestRecipeEvaluation checks that label tasks rank their labels, and that only the paper recipe
// truncates the end of a source instead of its longest field.
func TestRecipeEvaluation(t *testing.T) {
	for recipe, want := range map[string]struct {
		labels       []string
		maxSource    int
		truncatesEnd bool
	}{
		"paper": {[]string{"0", "1"}, 256, true},
		"fast":  {[]string{"False", "True"}, 512, false},
	} {
		s := job.DefaultSettings()
		s.Recipe = recipe
		s.Task = "boolq"
		require.NoError(t, s.ApplyRecipe(nil))
		assert.Equal(t, want.maxSource, s.MaxSourceLength, recipe)

		example := func(maxLength int) (*job.Job, *coordpb.Example) {
			s.MaxSourceLength = maxLength
			j, err := job.Load(s, slog.New(slog.DiscardHandler))
			require.NoError(t, err)
			return j, j.Eval.Examples(0, 1)[0]
		}

		j, whole := example(256)
		var labels []string
		for _, c := range whole.Choices {
			labels = append(labels, j.Tokenizer.Decode(c.Tokens))
		}
		assert.Equal(t, want.labels, labels, recipe)

		n := len(whole.Source) - 2
		_, short := example(n)
		if got := slices.Equal(short.Source[:n-1], whole.Source[:n-1]); got != want.truncatesEnd {
			t.Errorf("%s: truncated %q to %q", recipe,
				j.Tokenizer.Decode(whole.Source), j.Tokenizer.Decode(short.Source))
		}
	}
}

func TestPaperRecipe(t *testing.T) {
	s := job.DefaultSettings()
	s.Recipe = "paper"
	s.Task = "cb"
	require.NoError(t, s.ApplyRecipe(nil))
	s.StepLimit = 40
	s.EvalCount = 4

	for metric, want := range map[string]string{s.MetricForBest: "accuracy", "f1_macro": "f1_macro"} {
		s.MetricForBest = metric
		j, err := job.Load(s, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		for set, prefix := range map[*job.EvalSet]string{
			j.Eval: "superglue-cb premise: ", j.Untuned: "cb hypothesis: ",
		} {
			got := j.Tokenizer.Decode(set.Examples(0, 1)[0].Source)
			assert.Truef(t, strings.HasPrefix(got, prefix), "got source %q, want the prefix %q", got, prefix)
		}

		metrics, score, err := j.Eval.Score(slices.Repeat([]string{"0"}, j.Eval.Len()))
		v, _ := metrics.Get(want)
		require.NoErrorf(t, err, "%s: from %v, want %s", metric, metrics, want)
		assert.Equalf(t, v, score, "%s: from %v, want %s", metric, metrics, want)

		// 640 training examples allow only two evaluations of 256.
		assert.Equal(t, int64(40), j.Spec.Steps)
		assert.Equal(t, int64(20), j.Spec.EvalEvery)
	}

	s.MetricForBest = "bleu"
	_, err := job.Load(s, slog.New(slog.DiscardHandler))
	assert.ErrorContains(t, err, "f1_macro", "want an error that lists the task's metrics")

	_, err = s.Request()
	assert.ErrorContains(t, err, "f1_macro", "want the same error before the job is submitted")
}

func TestBudget(t *testing.T) {
	// Truncation makes every batch 16 × (5 + 4 + 1) = 160 tokens.
	for _, c := range []struct{ steps, stepLimit, tokenLimit, want int64 }{
		{0, 40, 0, 40},
		{0, 40, 1600, 10},
		{0, 40, 1599, 9},
		{0, 40, 1, 1},
		{0, 40, 1e6, 40},
		{50, 40, 1600, 50},
	} {
		s := job.DefaultSettings()
		s.PromptLength = 5
		s.MaxSourceLength = 4
		s.MaxTargetLength = 1
		s.EvalEvery = -1
		s.Task = "pairs"
		s.Data = t.TempDir()
		row := `{"source": "one two three four five", "target": "six"}` + "\n"
		testutil.WriteFile(t, filepath.Join(s.Data, "train.jsonl"), []byte(strings.Repeat(row, 16)))
		s.Steps = c.steps
		s.StepLimit = c.stepLimit
		s.TokenLimit = c.tokenLimit
		j, err := job.Load(s, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		assert.Equalf(t, c.want, j.Spec.Steps, "%+v", c)
	}
}

func TestEncoderRecipe(t *testing.T) {
	for explicit, want := range map[string]string{
		"":              "head only",
		"epochs":        "head",
		"prompt-length": "dpt",
		"method":        "dpt",
		"lr":            "head only [lr]",
	} {
		s := job.DefaultSettings()
		s.Data = "data"
		s.Family = job.FamilyEncoder
		s.Model = "model"
		isExplicit := func(name string) bool { return name == explicit }
		require.NoError(t, s.ApplyRecipe(isExplicit))

		got := s.Method
		if s.OnlyFitsHead() {
			got += " only"
		}
		if unused := s.UnusedSettings(isExplicit); len(unused) > 0 {
			got += fmt.Sprint(" ", slices.Sorted(maps.Keys(unused)))
		}

		assert.Equalf(t, want, got, "with %q", explicit)
		assert.Equalf(t, job.HeadLinear, s.Head, "with %q", explicit)
	}
}

// No value of head helps, so the error must not suggest one.
func TestEncoderCannotGenerate(t *testing.T) {
	for _, head := range []string{job.HeadLinear, job.HeadLM} {
		s := job.DefaultSettings()
		s.Data = "data"
		s.Family = job.FamilyEncoder
		s.Task = "record"
		s.Head = head
		s.Model = "model"
		require.NoError(t, s.ApplyRecipe(func(name string) bool { return name == "head" }))
		err := s.Validate()
		assert.ErrorContainsf(t, err, "choose a model that generates text",
			"head %s, want an error that asks for another model", head)
	}
}

func TestGenerationRecipe(t *testing.T) {
	for _, c := range []struct{ task, method, explicit, want string }{
		{"pairs", "dpt", "", "all muon 0.3 "},
		{"pairs", "dpt", "optimizer", "all  0.3 "},
		{"pairs", "dpt", "prompt-layers", " muon 10 vocabulary"},
		{"pairs", "dpt", "init-text", " muon 10 "},
		{"pairs", "pt", "", "  0.3 "},
		{"cb", "dpt", "", "  0.3 vocabulary"},
	} {
		s := job.DefaultSettings()
		s.Recipe = "fast"
		s.Task = c.task
		s.Method = c.method
		err := errors.Join(s.ApplyRecipe(func(name string) bool { return name == c.explicit }), s.Validate())
		got := fmt.Sprintf("%s %s %v %s", s.PromptLayers, s.Optimizer, s.LR, s.InitFrom)
		require.NoErrorf(t, err, "%+v", c)
		assert.Equalf(t, c.want, got, "%+v", c)
	}
}

func TestDecoderRecipe(t *testing.T) {
	for _, c := range []struct{ method, explicit, want string }{
		{"dpt", "", "all muon 0.1"},
		{"dpt", "prompt-layers", " muon 0.03"},
		{"dpt", "prompt-layers optimizer", "  0.01"},
		{"lora", "", "  0.003"},
	} {
		s := job.DefaultSettings()
		s.Recipe = "fast"
		s.Task = "pairs"
		s.Method = c.method
		s.Family = job.FamilyDecoder
		explicit := func(name string) bool { return slices.Contains(strings.Fields(c.explicit), name) }
		err := errors.Join(s.ApplyRecipe(explicit), s.Validate())
		got := fmt.Sprintf("%s %s %v", s.PromptLayers, s.Optimizer, s.LR)
		require.NoErrorf(t, err, "%+v", c)
		assert.Equalf(t, c.want, got, "%+v", c)
	}
}

func TestUnusedSettings(t *testing.T) {
	explicit := func(name string) bool { return name == "prompt-length" || name == "init-std" || name == "epochs" }
	for _, c := range []struct {
		method, from string
		steps        int64
		want         []string
	}{
		{"dpt", "gaussian", 0, nil},
		{"dpt", "uniform", 5, []string{"epochs", "init-std"}},
		{"lora", "", 0, []string{"init-std", "prompt-length"}},
		{"ft", "", 0, []string{"init-std", "prompt-length"}},
	} {
		s := job.DefaultSettings()
		s.Method = c.method
		s.InitFrom = c.from
		s.Steps = c.steps
		assert.Equalf(t, c.want, slices.Sorted(maps.Keys(s.UnusedSettings(explicit))), "%+v", c)
	}
}

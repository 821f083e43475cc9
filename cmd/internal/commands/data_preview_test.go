package commands

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/model/modeltest"
)

const reviewsTask = `
name = "reviews"
source = "review: {text}"
answer = "rating"
labels = ["bad", "good"]
`

// reviewsFiles writes a custom task with its data and returns the config's path.
func reviewsFiles(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	cmdtest.WriteFile(t, dir, "train.csv", "text,rating\na long text,good\nfine,good\nbroken,bad\nfine,bad\n")
	cmdtest.WriteFile(t, dir, "validation.csv", "text,rating\nfine,good\nnew,bad\n")
	return cmdtest.WriteFile(t, dir, "reviews.toml", reviewsTask)
}

func TestDataPreview(t *testing.T) {
	config := reviewsFiles(t)
	out := cmdtest.MustRun(t, nil, "data", "preview", "--task", config, "--tokenizer", "byte", "--examples", "1",
		"--max-source-length", "14")

	const want = `example 0
  source  review: a long text
  tokens  117 "r", 104 "e", 121 "v", 108 "i", 104 "e", 122 "w", 61 ":", 35 " ", 100 "a", 35 " ", 111 "l", 114 "o", ` +
		`and 2 more
  truncated 6 of 20 tokens: g text
  target  good
  tokens  106 "g", 114 "o", 114 "o", 103 "d", 1 ""

reviews train: 4 examples
  file           DIR/train.csv
  source tokens  median 13, 95% up to 15, longest 20; 50.0% are truncated to 14
  target tokens  median 4, 95% up to 5, longest 5
  labels         bad 2 (50.0%), good 2 (50.0%)
  duplicates     1 source seen earlier in the split

reviews val: 2 examples
  file           DIR/validation.csv
  source tokens  median 12, 95% up to 12, longest 13
  target tokens  median 4, 95% up to 4, longest 5
  labels         bad 1 (50.0%), good 1 (50.0%)
  overlap        1 source also in the training split

reviews test: not found
`
	assert.Equal(t, strings.ReplaceAll(want, "DIR", filepath.Dir(config)), out)
}

// The preview shows what training would use, which depends on the default recipe.
func TestDataPreviewFollowsRecipe(t *testing.T) {
	model := modeltest.Dir(t)
	reviews := reviewsFiles(t)
	rte := t.TempDir()
	dir := filepath.Dir(reviews)
	cmdtest.WriteFile(t, dir, "train.csv", "text,rating\n"+strings.Repeat("x", 600)+",good\n")
	cmdtest.WriteFile(t, rte, "train.jsonl", `{"idx":0,"premise":"p","hypothesis":"h","label":"entailment"}`)

	for want, flags := range map[string][]string{
		"truncated to 512":          {"--task", reviews},
		"truncated to 300":          {"--task", reviews, "--max-source-length", "300"},
		"source  rte sentence1: p ": {"--task", "rte", "--data", rte, "--recipe", "paper"},
		"source  rte hypothesis: h": {"--task", "rte", "--data", rte},
		"source  xxx":               {"--data", dir, "--text-column", "text", "--target-column", "rating"},
	} {
		out := cmdtest.MustRun(t, nil, append([]string{"data", "preview", "--model", model}, flags...)...)
		assert.Containsf(t, out, want, "the preview with %q", flags)
	}
}

// Each example appears once per epoch.
func TestDataBatches(t *testing.T) {
	out := cmdtest.MustRun(t, nil, "data", "batches", "--task", reviewsFiles(t), "--batch-size", "3",
		"--micro-batch", "2", "--max-source-length", "9", "--count", "2")
	seen := map[string]bool{}
	type batchLine struct {
		Step           int64
		Micro          int32
		ID             string
		Source, Target []int32
	}
	lines := cmdtest.JSONLines[batchLine](t, out)
	for _, l := range lines {
		seen[l.ID] = true
		require.LessOrEqual(t, len(l.Source), 9)
		require.Equal(t, int32(1), l.Source[len(l.Source)-1])
		assert.Equal(t, int32(1), l.Target[len(l.Target)-1], "want ids that end in </s>")
	}

	require.Len(t, lines, 4)
	assert.Len(t, seen, 4)
	assert.Equal(t, int64(2), lines[3].Step)
	assert.Equal(t, int32(1), lines[2].Micro)
}

// The preview must report the copies for which a job is refused.
func TestDataPreviewFindsCopiesWithDecomposedAccents(t *testing.T) {
	config := reviewsFiles(t)
	cmdtest.WriteFile(t, filepath.Dir(config), "train.csv", "text,rating\ncaf\u00e9,good\nbroken,bad\n")
	cmdtest.WriteFile(t, filepath.Dir(config), "validation.csv", "text,rating\ncafe\u0301,good\nnew,bad\n")
	out := cmdtest.MustRun(t, nil, "data", "preview", "--task", config, "--tokenizer", "byte")
	assert.Contains(t, out, "1 source also in the training split")
}

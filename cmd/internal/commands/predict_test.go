package commands

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
)

func TestPredictKeepsOrder(t *testing.T) {
	dir := t.TempDir()
	p := cmdtest.WritePrompt(t, dir, "adapter.safetensors", cmdtest.NewPrompt(t))
	args := []string{"predict", "--adapter", p, "--max-target-length", "6"}

	n := 2*maxBatchSize + 5
	var in strings.Builder
	showSource := make([]string, n)
	for i := range n {
		showSource[i] = fmt.Sprintf("%d %s?", i*i, strings.Repeat("abc ", i%9))
		line, err := json.Marshal(showSource[i])
		require.NoError(t, err)
		if i%2 == 1 {
			line = fmt.Appendf(nil, `{"source":%s,"target":"unused"}`, line)
		}
		in.Write(append(line, '\n'))
	}

	outputs := cmdtest.JSONLines[string](t, cmdtest.MustRun(t, strings.NewReader(in.String()), args...))
	require.Len(t, outputs, n)

	differ := false
	for i := 0; i < n; i += 7 {
		line, err := json.Marshal(showSource[i])
		require.NoError(t, err)
		alone := cmdtest.JSONLines[string](t, cmdtest.MustRun(t, strings.NewReader(string(line)), args...))
		require.Len(t, alone, 1)
		assert.Equal(t, outputs[i], alone[0])

		differ = differ || outputs[i] != outputs[0]
	}

	assert.True(t, differ, "all outputs are equal: this test cannot see their order")
	assert.Empty(t, cmdtest.MustRun(t, nil, "predict"), "no input")
}

func TestPredictTakesItsInputAfterTheAdapterFlag(t *testing.T) {
	dir := t.TempDir()
	run := cmdtest.WritePrompt(t, dir, "adapter.safetensors", cmdtest.NewPrompt(t))
	file := cmdtest.WriteFile(t, dir, "texts.txt", "a text\n")
	predict := func(args ...string) []string {
		return append([]string{"predict", "--task", "pairs", "--show-source", "--max-target-length", "2"}, args...)
	}

	want := cmdtest.MustRun(t, nil, predict(run, "a text")...)
	require.Contains(t, want, "a text")
	assert.Equal(t, want, cmdtest.MustRun(t, nil, predict("--adapter", run, "a text")...))
	assert.Equal(t, want, cmdtest.MustRun(t, nil, predict("--adapter", run, file)...))

	for _, args := range [][]string{{"--adapter", run, dir}, {"--adapter", run, run, "a text"}} {
		_, _, stderr := cmdtest.Run(t, nil, predict(args...)...)
		assert.Contains(t, stderr, "pass either RUN or --adapter", args)
	}
}

func TestPredictReadsCompressedTexts(t *testing.T) {
	const texts = "a text\nanother, with a comma\n"
	var compressed strings.Builder
	w := gzip.NewWriter(&compressed)
	_, err := io.WriteString(w, texts)
	require.NoError(t, errors.Join(err, w.Close()))

	dir := t.TempDir()
	run := cmdtest.WritePrompt(t, dir, "adapter.safetensors", cmdtest.NewPrompt(t))
	predict := []string{"predict", "--task", "pairs", "--show-source", "--max-target-length", "2", run}
	want := cmdtest.MustRun(t, strings.NewReader(texts), predict...)
	require.Contains(t, want, "another, with a comma")

	file := cmdtest.WriteFile(t, dir, "texts.txt.gz", compressed.String())
	assert.Equal(t, want, cmdtest.MustRun(t, nil, append(predict, file)...))
	assert.Equal(t, want, cmdtest.MustRun(t, nil, append(predict, file, "--format", "text")...))
}

// A scheduler must not retry, and a failed download must not pass for a file without rows.
func TestPredictRejectsDamagedArchives(t *testing.T) {
	const row = `{"source": "a text"}` + "\n"
	var gz, zst strings.Builder
	encoder, err := zstd.NewWriter(&zst)
	require.NoError(t, err)
	for _, w := range []io.WriteCloser{gzip.NewWriter(&gz), encoder} {
		_, err := io.WriteString(w, row)
		require.NoError(t, errors.Join(err, w.Close()))
	}

	dir := t.TempDir()
	run := cmdtest.WritePrompt(t, dir, "adapter.safetensors", cmdtest.NewPrompt(t))
	for extension, archive := range map[string]string{".gz": gz.String(), ".zst": zst.String()} {
		cut := archive[:len(archive)-2]
		for _, damaged := range []string{"", archive[:1], cut, cut + "??"} {
			for _, format := range []string{".txt", ".jsonl"} {
				file := cmdtest.WriteFile(t, dir, "rows"+format+extension, damaged)
				args := []string{"predict", "--task", "pairs", "--max-target-length", "1", run, file}
				code, _, errs := cmdtest.Run(t, nil, args...)
				assert.Equal(t, cli.ExitPermanent, code, "%s, %d bytes", file, len(damaged))
				assert.Contains(t, errs, "download or copy it again", "%s, %d bytes", file, len(damaged))
			}
		}
	}
}

func TestPredictRejectsRemarksOnlyAmongJSONLines(t *testing.T) {
	const row = `{"source": "a"}` + "\n"
	predict := []string{"predict", "--max-target-length", "1"}
	for _, c := range []struct {
		input             string
		predictions, line int
	}{
		{"```jsonl\n" + row + "```\n", 0, 1},
		{"# Reviews\n// of March\n" + row, 0, 1},
		{row + row + "```\n", 2, 3},
		{row + `"b"` + "\n\n  # more\n" + row, 2, 4},
		{"#blessed\n```\n", 2, 0},
		{"#blessed\n" + `"quoted"` + "\nplain\n" + row + "# text\n", 5, 0},
		{row + `"#blessed"` + "\nplain\n", 3, 0},
	} {
		code, out, stderr := cmdtest.Run(t, strings.NewReader(c.input), predict...)
		assert.Equal(t, c.predictions, strings.Count(out, "\n"), c.input)
		if c.line == 0 {
			assert.Zero(t, code, "%s: %s", c.input, stderr)
			continue
		}
		assert.Equal(t, cli.ExitPermanent, code, c.input)
		assert.Contains(t, stderr, fmt.Sprintf("line %d: found a comment or a code fence", c.line), c.input)
	}

	out := cmdtest.MustRun(t, strings.NewReader("```\n"+row), append(predict, "--format", "text")...)
	assert.Equal(t, 2, strings.Count(out, "\n"))
}

// letters is an endless line.
type letters struct{}

func (letters) Read(p []byte) (int, error) { return copy(p, bytes.Repeat([]byte("a"), len(p))), nil }

func TestPredictStopsReadingAtTheLimitOfALine(t *testing.T) {
	in := &io.LimitedReader{R: letters{}, N: 80 << 20}
	code, _, stderr := cmdtest.Run(t, in, "predict")
	assert.Equal(t, cli.ExitPermanent, code)
	assert.Contains(t, stderr, "standard input: line 1: the line is longer than 67108864 bytes")
	assert.Positive(t, in.N, "unread bytes")
}

// TestPredictRows checks that flags, JSON and CSV all yield the most probable label.
func TestPredictRows(t *testing.T) {
	dir := t.TempDir()
	p := cmdtest.WritePrompt(t, dir, "cb.safetensors", newTaskPrompt(t, "cb"))
	byFlags := cmdtest.MustRun(t, nil, "predict", "--adapter", p, "--premise", "It rains.",
		"--hypothesis", "It is wet.")
	var got struct {
		Label         string
		Probabilities map[string]float64
	}
	require.NoError(t, json.Unmarshal([]byte(byFlags), &got), byFlags)

	for label, p := range got.Probabilities {
		assert.LessOrEqualf(t, p, got.Probabilities[got.Label],
			"the answer is %s, and %s is more probable: %s", got.Label, label, byFlags)
	}

	row := `{"hypothesis":"It is wet.","premise":"It rains.","idx":7}`
	assert.Equal(t, byFlags, cmdtest.MustRun(t, strings.NewReader(row), "predict", "--adapter", p), "by flags")

	table := cmdtest.MustRun(t, strings.NewReader("premise,hypothesis\nIt rains.,It is wet.\n\"a, b\",c\n"),
		"predict", "--adapter", p, "--format", "csv")
	lines := strings.Split(table, "\n")
	require.Lenf(t, lines, 4, "as CSV:\n%s", table)
	assert.Equalf(t, "premise,hypothesis,label,probability", lines[0], "as CSV:\n%s", table)
	assert.Truef(t, strings.HasPrefix(lines[1], "It rains.,It is wet.,"+got.Label+",0."), "as CSV:\n%s", table)
	assert.Truef(t, strings.HasPrefix(lines[2], `"a, b",c,`), "as CSV:\n%s", table)

	// Override the prompt's task and show the encoder input.
	shown := cmdtest.MustRun(t, nil, "predict", "--adapter", p, "--task", "wic", "--template", "t5", "--show-source",
		"--sentence1", "a", "--sentence2", "b", "--word", "c")
	assert.Truef(t, strings.HasPrefix(shown, `{"source":"wic sentence1: a sentence2: b word: c","answer":{"label":`),
		"with --show-source: %s", shown)

	code, _, errs := cmdtest.Run(t, nil, "predict", "--adapter", p, "--premise", "a")
	assert.Equalf(t, 1, code, "without a field, %s", errs)
	assert.Contains(t, errs, "hypothesis", "without a field")
}

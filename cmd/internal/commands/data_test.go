package commands

import (
	"bytes"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/hub/hubtest"
	"github.com/dptune/dpt/model/modeltest"
)

// fruitRows returns n CSV rows of each of two classes.
func fruitRows(from, n int) (rows string) {
	for i := from; i < from+n; i++ {
		rows += fmt.Sprintf("apple %d,fruit\nsaw %d,tool\n", i, i)
	}
	return rows
}

// trainHead trains a classifier on the columns text and label, and returns its run and its log.
func trainHead(t *testing.T, args ...string) (run, log string) {
	t.Helper()
	run = filepath.Join(t.TempDir(), "run")
	code, _, log := cmdtest.Run(t, nil, append([]string{"train", "--model", modeltest.Dir(t), "--out", run,
		"--text-column", "text", "--label-column", "label", "--method", "head", "--steps", "1"}, args...)...)
	require.Zero(t, code, log)

	return run, log
}

func wantAll(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		assert.Contains(t, text, part)
	}
}

func TestSplitsKeepTheirMeaning(t *testing.T) {
	dir := t.TempDir()
	train := cmdtest.WriteFile(t, dir, "train.csv", "text,label\n"+fruitRows(0, 10)+"pear,fruit\nnut,\n")
	cmdtest.WriteFile(t, dir, "valid.csv", "text,label\n"+fruitRows(9, 3)+"wren,bird\n")
	other := cmdtest.WriteFile(t, t.TempDir(), "other.csv", "text,label\n"+fruitRows(20, 2))
	eval := func(args ...string) string {
		_, out, log := cmdtest.Run(t, nil, append([]string{"eval"}, args...)...)
		return out + log
	}

	runDir, log := trainHead(t, "--data", train)
	wantAll(t, log, "examples=21 classes=2 smallest_class=tool smallest_class_size=10", "rows=1", "labels=bird",
		"examples=2 of=7")
	wantAll(t, eval(runDir, "--data", train, "--split", "val"),
		`"split":"val"`, `"examples":7,"unseen_labels":1,"seen_in_training":2`)
	wantAll(t, eval(runDir, "--data", train), `"split":"all"`, `"examples":21,"unlabeled_rows":1,"seen_in_training":21`)
	wantAll(t, eval(runDir, "--data", train, "--split", "test"), "does not mark that split")

	runDir, _ = trainHead(t, "--data", train, "--val-data", other)
	f, err := run.Open(runDir)
	require.NoError(t, err)
	assert.Equal(t, 4, f.Spec.EvalExamples)

	wantAll(t, eval(runDir, "--data", dir), `other.csv"]`, `"examples":4`)
	wantAll(t, eval(runDir, "--data", filepath.Join(dir, "valid.csv"), "--split", "val"),
		"not the examples that the run evaluated")
}

func TestPredictReadsWhatTrains(t *testing.T) {
	rows := strings.ReplaceAll(fruitRows(0, 2)+"'caf\xe9, noir',fruit\n", "\n", "\r")
	data := cmdtest.WriteFile(t, t.TempDir(), "rows.txt", rows)
	run, _ := trainHead(t, "--data", data, "--columns", "text,label", "--encoding", "latin1", "--quote", "'")
	for _, c := range []struct {
		stdin, args string
		lines       int
	}{
		{rows, "--format csv --encoding latin1 --columns text,label", 6},
		{"", "--encoding latin1 --data " + data, 5},
		{"\"caf\xe9, noir\"\n", "--encoding latin1", 1},
		{`{"text": "café, noir", "label": NaN}`, "", 1},
		{"\"café, noir\"\n", "", 1},
	} {
		args := append([]string{"predict", run, "--show-source"}, testutil.Fields(c.args)...)
		out := cmdtest.MustRun(t, strings.NewReader(c.stdin), args...)
		assert.Equalf(t, c.lines, strings.Count(out, "\n"), "%s, one with the decoded text", c.args)
		assert.Containsf(t, out, `"café, noir"`, "%s, one with the decoded text", c.args)
	}

	// The encoding of training holds only for the run's own files.
	cmdtest.MustRun(t, nil, "eval", run, "--split", "train")
	for _, args := range [][]string{{"predict", run}, {"predict", run, data}, {"eval", run, "--data", data}} {
		code, _, stderr := cmdtest.Run(t, strings.NewReader("caf\xe9\n"), args...)
		assert.Equal(t, cli.ExitPermanent, code, args)
		assert.Contains(t, stderr, "set --encoding", args)
	}
}

func parquetOf[T any](t *testing.T, rows ...T) []byte {
	t.Helper()
	var b bytes.Buffer
	require.NoError(t, parquet.Write(&b, rows))
	return b.Bytes()
}

// serveData starts a hub that serves the files as the dataset o/n and as SuperGLUE.
func serveData(t *testing.T, files map[string][]byte) {
	h := hubtest.New(t, files)
	h.Fault = func(_ http.ResponseWriter, r *http.Request) bool {
		r.URL.Path = strings.Replace(r.URL.Path, hub.SuperGLUE, "o/n", 1)
		return false
	}
	t.Setenv("HF_ENDPOINT", h.URL)
	t.Setenv("HF_HUB_CACHE", t.TempDir())
	t.Setenv("HF_HUB_OFFLINE", "")
}

func TestDataFromTheHub(t *testing.T) {
	type row struct {
		Text  string `parquet:"text"`
		Label int    `parquet:"label"`
	}

	serveData(t, map[string][]byte{
		"data/train-00000-of-00001.parquet":      parquetOf(t, row{"a", 0}, row{"b", 1}, row{"c", 1}),
		"data/validation-00000-of-00001.parquet": parquetOf(t, row{"d", 0}, row{"e", 1}),
		"extra/train-00000-of-00001.parquet":     parquetOf(t, row{"f", 0}),
	})

	run, log := trainHead(t, "--data", "o/n")
	wantAll(t, log, "examples=3 classes=2")
	t.Setenv("HF_HUB_OFFLINE", "1")
	wantAll(t, cmdtest.MustRun(t, nil, "eval", run, "--data", "o/n"), `"examples":2}`)
}

func TestRealModelNeedsRealData(t *testing.T) {
	type row struct {
		Premise    string `parquet:"premise"`
		Hypothesis string `parquet:"hypothesis"`
		Index      int    `parquet:"idx"`
		Label      int    `parquet:"label"`
	}

	serveData(t, map[string][]byte{
		"cb/train-00000-of-00001.parquet":      parquetOf(t, row{"a", "b", 0, 0}, row{"c", "d", 1, 2}),
		"cb/validation-00000-of-00001.parquet": parquetOf(t, row{"e", "f", 0, 1}),
		"rte/train-00000-of-00001.parquet":     []byte("not needed"),
	})

	model := modeltest.DirWithVocabulary(t, 4096)
	train := []string{"train", "--steps", "1", "--prompt-length", "2", "--out", t.TempDir()}
	for _, command := range [][]string{train, {"eval"}} {
		args := append(slices.Clone(command), "--model", model, "--task", "cb")
		code, _, log := cmdtest.Run(t, nil, args...)
		assert.NotZerof(t, code, "%v used the toy data", args)
		wantAll(t, log, "dpt data get superglue")

		out := cmdtest.MustRun(t, nil, append(args, "--data", "superglue")...)
		assert.Regexpf(t, `the 1 examples of split val|"examples":1}`, out, "%v must score the hub's example", args)
	}
}

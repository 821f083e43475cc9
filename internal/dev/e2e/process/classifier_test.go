package process

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/hub/hubtest"
)

// realHub restores the variables that TestMain overrides.
var realHub = []string{"HF_ENDPOINT=" + os.Getenv("HF_ENDPOINT"), "HF_HOME=" + os.Getenv("HF_HOME")}

// banking77Hub serves the first four intents of Banking77 in the layout of mteb/banking77.
func banking77Hub(t *testing.T) *hubtest.Hub {
	t.Helper()
	type row struct {
		Text      string `parquet:"text"`
		Label     int    `parquet:"label"`
		LabelText string `parquet:"label_text"`
	}

	var labels []string
	files := map[string][]byte{}
	for _, split := range []string{"train", "test"} {
		data := testutil.ReadFile(t, testutil.DataPath(t, "banking77", split+".csv"))
		table, err := csv.NewReader(bytes.NewReader(data)).ReadAll()
		require.NoError(t, err)
		var rows []row
		for _, r := range table[1:] {
			if len(labels) < 4 && !slices.Contains(labels, r[1]) {
				labels = append(labels, r[1])
			}
			if label := slices.Index(labels, r[1]); label >= 0 {
				rows = append(rows, row{r[0], label, r[1]})
			}
		}

		var file bytes.Buffer
		require.NoError(t, parquet.Write(&file, rows))
		files["data/"+split+"-00000-of-00001.parquet"] = file.Bytes()
	}

	hub := hubtest.New(t, files)
	hub.Mu.Lock()
	defer hub.Mu.Unlock()

	hub.Fault = func(_ http.ResponseWriter, r *http.Request) bool {
		r.URL.Path = strings.Replace(r.URL.Path, "/mteb/banking77/", "/o/n/", 1)
		return false
	}
	return hub
}

// TestClassifierGuide runs the guide's commands as written, on the published checkpoint.
func TestClassifierGuide(t *testing.T) {
	testutil.Extended(t)
	t.Parallel()
	commands := commandsIn(string(testutil.ReadFile(t, "../../../../docs/how-to/classifier.md")))
	require.Len(t, commands, 5, "want data get, train, eval, predict and serve")

	hub := banking77Hub(t)
	dir := t.TempDir()
	require.NoError(t, os.Symlink(programs, filepath.Join(dir, "bin")))
	shell := func(command string, env ...string) *process {
		return startIn(t, slices.Concat(realHub, env), "/bin/sh", "-c", `cd "$0" && exec `+command, dir)
	}
	shell(commands[0], "HF_ENDPOINT="+hub.URL).mustEnd(0)
	shell(commands[1]).mustEnd(0)

	eval := shell(commands[2])
	eval.mustEnd(0)
	var scores struct{ Accuracy float64 }
	require.NoErrorf(t, json.Unmarshal([]byte(eval.stdout.String()), &scores), "got %s", eval.stdout.String())
	assert.GreaterOrEqualf(t, scores.Accuracy, 90.0, "got %s", eval.stdout.String())

	predict := shell(commands[3])
	predict.mustEnd(0)
	assert.Contains(t, predict.stdout.String(), `"label":"card_arrival"`, "want the label card_arrival")

	serve := shell(commands[4], "DPT_LISTEN=127.0.0.1:0")
	assert.Truef(t, serve.stderr.Await("address="), "the server did not start: %s", serve.stderr.String())
}

//go:build gpu && cgo

package process

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/hub/hubtest"
)

// recordSplit returns a split of ReCoRD with one query, in the layout of the Hugging Face Hub.
func recordSplit(t *testing.T, passage, answer string) []byte {
	t.Helper()
	type index struct {
		Passage int `parquet:"passage"`
		Query   int `parquet:"query"`
	}
	type row struct {
		Passage  string   `parquet:"passage"`
		Query    string   `parquet:"query"`
		Entities []string `parquet:"entities,list"`
		Answers  []string `parquet:"answers,list"`
		Index    index    `parquet:"idx"`
	}

	var file bytes.Buffer
	rows := []row{{passage, "@placeholder won.", []string{"Al", "Bo"}, []string{answer}, index{}}}
	require.NoError(t, parquet.Write(&file, rows))
	return file.Bytes()
}

// serveRepositories starts a hub with the given files for each repository, and returns its URL.
func serveRepositories(t *testing.T, repositories map[string]map[string][]byte) string {
	t.Helper()
	backends := map[string]*url.URL{}
	for name, files := range repositories {
		backend, err := url.Parse(hubtest.New(t, files).URL)
		require.NoError(t, err)
		backends[name] = backend
	}

	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name, backend := range backends {
			if strings.Contains(r.URL.Path, "/"+name+"/") {
				r.URL.Path = strings.Replace(r.URL.Path, name, "o/n", 1)
				httputil.NewSingleHostReverseProxy(backend).ServeHTTP(w, r)
				return
			}
		}
		http.NotFound(w, r)
	}))
	t.Cleanup(front.Close)
	return front.URL
}

// This runs the README's commands for ReCoRD, with a tiny model and data set under the real names.
// Only the placeholders for the coordinator's address and the token are replaced, and the job is
// shortened.
func TestGPUReadmeReCoRD(t *testing.T) {
	emulated.Use(t)
	commands := commandsIn(sectionOf(t, "README.md", "Train on several machines"))
	require.Len(t, commands, 2)
	require.Contains(t, commands[0], "--task record")
	const workers = 4
	require.Contains(t, commands[0], "--nodes 4")

	model := map[string][]byte{}
	for _, name := range []string{"config.json", "tokenizer_config.json", "model.safetensors"} {
		model[name] = testutil.ReadFile(t, tinyModel, name)
	}
	endpoint := serveRepositories(t, map[string]map[string][]byte{
		"google-t5/t5-base": model,
		hub.SuperGLUE: {
			"record/train-00000-of-00001.parquet":      recordSplit(t, "Al beat Bo.", "Al"),
			"record/validation-00000-of-00001.parquet": recordSplit(t, "Bo beat Al.", "Bo"),
		},
	})

	// machine runs a command in a new directory, with its own caches and certificates.
	machine := func(command string) (p *process, dir string) {
		dir = t.TempDir()
		require.NoError(t, os.Symlink(programs, filepath.Join(dir, "bin")))
		env := []string{
			"HF_ENDPOINT=" + endpoint, "HF_HOME=" + filepath.Join(dir, "hub"),
			"DPT_TLS_DIR=" + filepath.Join(dir, "tls"), "XDG_CACHE_HOME=" + filepath.Join(dir, "cache"),
		}
		return startIn(t, env, "/bin/sh", "-c", `cd "$0" && exec `+command, dir), dir
	}

	coord, dir := machine(commands[0] + " --epochs 10")
	addr, token := awaitJoinCommand(t, coord)
	join := strings.NewReplacer("10.0.0.1:7070", addr, "TOKEN", token).Replace(commands[1])
	var joined []*process
	for range workers {
		worker, _ := machine(join)
		joined = append(joined, worker)
	}

	for _, worker := range joined {
		worker.mustEnd(0)
		assert.Contains(t, worker.stderr.String(), "cuda/bf16/Emulated GPU")
	}
	coord.mustEnd(0)

	var job outputs.JobFile
	require.NoError(t, json.Unmarshal(testutil.ReadFile(t, dir, "runs/record/job.json"), &job))
	assert.True(t, job.Finished)
	assert.Regexp(t, "^cuda/bf16/", job.Numerics)
	assert.Contains(t, coord.stdout.String(), "f1")
	assert.FileExists(t, filepath.Join(dir, "runs/record/adapter.safetensors"))
}

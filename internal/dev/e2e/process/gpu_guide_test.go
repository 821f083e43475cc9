//go:build gpu && cgo

package process

import (
	"bytes"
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

	"github.com/dptune/dpt/coordinator/run"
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

// This runs the commands of the guides to ReCoRD and to replicas, with a tiny model and data set under
// the real names. Only the addresses and the token are replaced, and the job is shortened.
func TestGPUGuideToReCoRD(t *testing.T) {
	emulated.Use(t)
	blocks := blocksOf(t, "docs/how-to/record.md", "sh")
	blocks = append(blocks, blocksOf(t, "docs/how-to/replicas.md", "sh")...)
	require.Len(t, blocks, 7)
	coordinate, join, showStatus, predict := blocks[0], blocks[1], blocks[2], blocks[3]
	createCredentials, replicate, joinReplicas := blocks[4], blocks[5], blocks[6]
	require.Contains(t, string(testutil.ReadFile(t, "../../../../README.md")), coordinate+"\n    "+join)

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

	// run runs a command on the machine that has the directory dir, with its caches and certificates.
	execute := func(dir, command string, env ...string) *process {
		env = append(env, "PATH="+programs+":"+os.Getenv("PATH"), "HF_ENDPOINT="+endpoint, "HF_HOME="+dir+"/hub",
			"DPT_TLS_DIR="+dir+"/tls", "XDG_CACHE_HOME="+dir+"/cache")
		return startIn(t, env, "/bin/sh", "-c", `cd "$0" && `+command, dir)
	}
	startWorkers := func(command string) (workers []*process) {
		for range 4 {
			workers = append(workers, execute(t.TempDir(), "exec "+command))
		}
		return workers
	}
	const shorten = " --epochs 10"

	dir := t.TempDir()
	coord := execute(dir, "exec "+strings.Replace(coordinate, ":7070", ":0", 1)+shorten)
	addr, token := awaitJoinCommand(t, coord, func(args ...string) *process {
		return execute(dir, "exec dpt "+strings.Join(args, " "))
	})
	for _, worker := range startWorkers(strings.NewReplacer("HOST:7070", addr, "=TOKEN", "="+token).Replace(join)) {
		worker.mustEnd(0)
		assert.Contains(t, worker.stderr.String(), "cuda/bf16/Emulated GPU")
	}
	coord.mustEnd(0)
	assert.Contains(t, coord.stdout.String(), "untuned model")

	job, err := run.Open(filepath.Join(dir, "runs/record"))
	require.NoError(t, err)
	assert.Regexp(t, "^cuda/bf16/", job.Numerics)

	const oneAnswer = `^".*"\n$` // The tiny model's weights are random, so its text is arbitrary.
	for command, want := range map[string]string{showStatus: "Status +finished", predict: oneAnswer} {
		p := execute(dir, command)
		p.mustEnd(0)
		assert.Regexp(t, want, p.stdout.String())
	}

	const row = `{"passage": "Al beat Bo.", "query": "@placeholder won.", "entities": ["Al", "Bo"]}`
	pasteSuggestions(t, coord.stdout.String(), row, func(command string, env ...string) *process {
		return execute(dir, "exec "+command, env...)
	})

	// The same job runs on three replicas, and loses one of them.
	credentials := execute(dir, createCredentials+"\necho DPT_SECRET=$DPT_SECRET DPT_TOKEN=$DPT_TOKEN")
	credentials.mustEnd(0)
	env := strings.Fields(credentials.stdout.String())
	local := strings.NewReplacer(
		"h1:7071", testutil.FreeAddr(t), "h2:7071", testutil.FreeAddr(t), "h3:7071", testutil.FreeAddr(t))
	var replicas []*process
	for _, id := range []string{"a", "b", "c"} {
		dir, addr = t.TempDir(), testutil.FreeAddr(t)
		command := strings.Replace(local.Replace(replicate), "--id a", "--id "+id, 1)
		replicas = append(replicas, execute(dir, "exec "+command+shorten+" --listen "+addr, env...))
	}

	token = strings.TrimPrefix(env[1], "DPT_TOKEN=")
	startWorkers(strings.NewReplacer("h1:7070", addr, "=TOKEN", "="+token).Replace(joinReplicas))
	awaitLines(t, filepath.Join(dir, "runs/record/metrics.jsonl"), 1)
	_ = replicas[0].Process.Kill() // On a fast machine, it may have finished.
	replicas[2].mustEnd(0)

	replicated, err := run.Open(filepath.Join(dir, "runs/record"))
	require.NoError(t, err)
	assert.Equal(t, job.StateDigest, replicated.StateDigest)
}

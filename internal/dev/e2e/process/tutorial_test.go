package process

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// originalEnv is the environment before TestMain replaces the Hub. Python cannot use realHub,
// because it does not treat an empty variable as unset.
var originalEnv = os.Environ()

// tutorialBlocks returns the fenced code blocks of the tutorial that are in the given language.
func tutorialBlocks(t *testing.T, language string) []string {
	return blocksOf(t, "docs/tutorial.md", language)
}

// blocksOf returns the fenced code blocks of a page that are in the given language.
func blocksOf(t *testing.T, path, language string) (blocks []string) {
	t.Helper()
	page := string(testutil.ReadFile(t, "../../../..", path))
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)\n```").FindAllStringSubmatch(page, -1) {
		blocks = append(blocks, match[1])
	}
	return blocks
}

// copyRows copies the header and the first rows of a split of TREC to dir.
func copyRows(t *testing.T, name string, rows int, dir string) {
	t.Helper()
	lines := strings.SplitAfter(string(testutil.ReadFile(t, testutil.DataPath(t, "trec", name))), "\n")
	require.NoError(t, os.MkdirAll(dir, 0o700))
	testutil.WriteFile(t, filepath.Join(dir, name), []byte(strings.Join(lines[:1+rows], "")))
}

// openTerminal starts a shell in dir, and returns its input. The shell and its background jobs are
// killed at the end of the test.
func openTerminal(t *testing.T, dir string, env []string) io.Writer {
	t.Helper()
	cmd := exec.Command("/bin/sh")
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := cmd.StdinPipe()
	require.NoError(t, err)

	shell := startWith(t, cmd, (*exec.Cmd).Start)
	t.Cleanup(func() {
		_ = syscall.Kill(-shell.Process.Pid, syscall.SIGKILL)
		t.Logf("the second terminal printed:\n%s", shell.stderr.String())
	})
	return input
}

// TestTutorial runs the tutorial's code blocks as written, on the published checkpoint. A part of
// the local data replaces the download, DPT_TEST_PYTHON replaces the installation with pip, and the
// job has fewer steps, a free port and output in JSON.
func TestTutorial(t *testing.T) {
	requirePython(t)

	blocks := tutorialBlocks(t, "sh")
	require.Len(t, blocks, 7)
	download := blocks[0]
	coordinate := blocks[1]
	startWorkers := blocks[2]
	killWorker := blocks[3]
	replaceWorker := blocks[4]
	evaluate := blocks[5]
	predict := blocks[6]

	dir := t.TempDir()
	docs, err := filepath.Abs("../../../../docs")
	require.NoError(t, err)
	require.NoError(t, os.Symlink(docs, filepath.Join(dir, "docs")))
	require.NoError(t, os.Symlink(programs, filepath.Join(dir, "bin")))
	run := func(command string, env ...string) *process {
		return startIn(t, slices.Concat(realHub, env), "/bin/sh", "-c", `cd "$0" && exec `+command, dir)
	}

	require.Equal(t, "sh docs/examples/trec.sh runs/trec", download)
	copyRows(t, "train.csv", 800, filepath.Join(dir, "runs/trec"))
	copyRows(t, "test.csv", 100, filepath.Join(dir, "runs/trec"))
	config := strings.TrimSpace(string(testutil.ReadFile(t, docs, "examples/trec.toml")))
	assert.Equal(t, []string{config}, tutorialBlocks(t, "toml"))

	require.Contains(t, coordinate, "--steps 200")
	shortened := strings.Replace(coordinate, "--steps 200", "--steps 50", 1)
	coord := run(shortened, "DPT_LISTEN=127.0.0.1:0", "DPT_LOG_FORMAT=json")
	terminal := openTerminal(t, dir, slices.Concat(realHub, []string{"DPT_COORD=" + workerAddrOf(t, coord)}))
	enter := func(commands string) {
		_, err := fmt.Fprintln(terminal, commands)
		require.NoError(t, err)
	}

	enter(startWorkers)
	awaitLines(t, filepath.Join(dir, "runs/questions/metrics.jsonl"), 1)
	enter(killWorker)
	enter(replaceWorker)
	coord.mustEnd(0)
	assert.Contains(t, coord.stderr.String(), "watch in a browser")
	assert.Regexp(t, "worker left.*the connection was closed", coord.stderr.String())
	assert.NotContains(t, coord.stderr.String(), "contain unknown tokens", "a backtick needs no action")

	type scores struct{ Accuracy float64 }
	var summary struct {
		Untuned  scores `json:"eval_untuned"`
		Tuned    scores `json:"eval_after"`
		Majority scores `json:"eval_majority"`
	}
	require.NoError(t, json.Unmarshal([]byte(coord.stdout.String()), &summary))
	t.Logf("validation: %+v", summary)
	require.Positive(t, summary.Untuned.Accuracy)
	require.Positive(t, summary.Majority.Accuracy)
	assert.Greater(t, summary.Tuned.Accuracy, summary.Untuned.Accuracy+10)
	assert.Greater(t, summary.Tuned.Accuracy, summary.Majority.Accuracy+10)

	repeated := run(shortened, "DPT_LISTEN=127.0.0.1:0") // This prints the summary as text.
	repeated.mustEnd(0)
	assert.Contains(t, repeated.stdout.String(), "Survived 1 lost worker")
	pasteSuggestions(t, repeated.stdout.String(), "Who painted the Mona Lisa?", run)

	evaluation := run(evaluate)
	evaluation.mustEnd(0)
	assert.Contains(t, evaluation.stdout.String(), `"split":"test"`)

	prediction := run(predict)
	prediction.mustEnd(0)
	assert.Contains(t, prediction.stdout.String(), `"label":"person"`)

	assert.Equal(t, "person\n", runPythonOf(t, "docs/tutorial.md", dir))
}

// TestReadmeExample runs the README's job and its Python program on the published checkpoint. The local
// data replaces the download. The job is shortened, so the program gets the stored result of the whole one,
// which every CPU reproduces. If that job's defaults change, store its new adapter.safetensors.
func TestReadmeExample(t *testing.T) {
	requirePython(t)
	commands := commandsIn(sectionOf(t, "README.md", "Try it"))
	require.Len(t, commands, 1)
	require.Contains(t, commands[0], "--data superglue")
	train := strings.Replace(commands[0], "--data superglue", `--data "$1"`, 1)
	const shorten = " --steps 2 --batch-size 2 --max-eval-samples 4"

	dir := t.TempDir()
	require.NoError(t, os.Symlink(programs, filepath.Join(dir, "bin")))
	data := testutil.DataPath(t, "superglue")
	startIn(t, realHub, "/bin/sh", "-c", `cd "$0" && exec `+train+shorten, dir, data).mustEnd(0)

	stored, err := filepath.Abs("testdata/readme_cb.safetensors")
	require.NoError(t, err)
	require.NoError(t, os.RemoveAll(filepath.Join(dir, "runs/cb/adapter")))
	startIn(t, realHub, "/bin/sh", "-c", `cd "$0" && exec bin/dpt export "$1" --out runs/cb/adapter`, dir, stored).
		mustEnd(0)

	assert.Equal(t, "entailment\ncontradiction\n", runPythonOf(t, "README.md", dir))
}

func requirePython(t *testing.T) {
	t.Helper()
	if os.Getenv("DPT_TEST_PYTHON") == "" {
		t.Skip("requires an interpreter with Transformers and PEFT in DPT_TEST_PYTHON; run make python-test")
	}
}

// runPythonOf runs the only Python program of a page in dir, and returns its output.
func runPythonOf(t *testing.T, page, dir string) string {
	t.Helper()
	scripts := blocksOf(t, page, "python")
	require.Len(t, scripts, 1)
	testutil.WriteFile(t, filepath.Join(dir, "load.py"), []byte(scripts[0]))
	cmd := exec.Command(os.Getenv("DPT_TEST_PYTHON"), "load.py")
	cmd.Dir = dir
	cmd.Env = originalEnv
	loader := startWith(t, cmd, (*exec.Cmd).Start)
	loader.mustEnd(0)
	return loader.stdout.String()
}

package process

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
)

// httpAddrOf waits for the process to log its HTTP address.
func httpAddrOf(t *testing.T, p *process) string {
	t.Helper()
	line := regexp.MustCompile(`address=(http://\S+)`)
	require.Truef(t, p.stderr.Await("serving health, readiness and metrics"), "no HTTP port: %s", p.stderr.String())

	return line.FindStringSubmatch(p.stderr.String())[1]
}

// scrape returns the samples of /metrics by their name and labels.
func scrape(t *testing.T, addr string) map[string]float64 {
	t.Helper()
	r, err := http.Get(addr + "/metrics")
	require.NoError(t, err)
	defer r.Body.Close()

	text, err := io.ReadAll(r.Body)
	require.NoError(t, err)
	samples := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		if i := strings.LastIndexByte(strings.TrimSpace(line), ' '); i > 0 && line[0] != '#' {
			samples[line[:i]], err = strconv.ParseFloat(strings.TrimSpace(line[i:]), 64)
			require.NoError(t, err)
		}
	}

	return samples
}

// allLines decodes a file of JSON lines.
func allLines[T any](t *testing.T, path ...string) (list []T) {
	t.Helper()
	for line := range bytes.Lines(testutil.ReadFile(t, path...)) {
		var v T
		require.NoError(t, json.Unmarshal(line, &v))
		list = append(list, v)
	}
	return list
}

// expectOnDashboard checks values on the dashboard page and in its chart data.
func expectOnDashboard(t *testing.T, addr, key string, page map[string]float64, steps []outputs.StepLine) {
	t.Helper()
	fetch := func(path string) string {
		r, err := http.Get(addr + key + path)
		require.NoError(t, err)
		defer r.Body.Close()
		text, err := io.ReadAll(r.Body)
		require.NoErrorf(t, err, "%s: %s", path, text)
		require.Equalf(t, http.StatusOK, r.StatusCode, "%s: %s: %s", path, r.Status, text)

		return string(text)
	}

	text := fetch("/")
	for id, want := range page {
		_, after, _ := strings.Cut(text, `id="`+id+`" value="`)
		value, _, _ := strings.Cut(after, `"`)
		got, err := strconv.ParseFloat(value, 64)
		require.NoErrorf(t, err, "the dashboard's %s is %q", id, value)
		assert.Equalf(t, want, got, "the dashboard's %s is %q", id, value)
	}

	var charts struct {
		Step                   []int64
		Loss, LR, Norm, Tokens []float64
	}
	require.NoError(t, json.Unmarshal([]byte(fetch("/steps")), &charts))
	require.Lenf(t, charts.Step, len(steps), "the dashboard draws %d steps", len(charts.Step))

	for i, l := range steps {
		assert.Equal(t, int64(l.Step), charts.Step[i])
		assert.Equal(t, l.Loss, charts.Loss[i])
		assert.Equal(t, l.LearningRate, charts.LR[i])
		assert.Equal(t, l.GradNorm, charts.Norm[i])
		assert.Equal(t, l.TokensPerSecond, charts.Tokens[i])
	}
}

// eventRecord is the JSON form of a record in TensorBoard's file.
type eventRecord struct {
	Step    int64 `json:",string"`
	Summary struct {
		Values []struct {
			Tag         string
			SimpleValue float32
		}
	}
}

// readEvents decodes an event file, whose checksums the tests of package outputs verify.
func readEvents(t *testing.T, path string) (events []eventRecord) {
	t.Helper()
	const header, checksum = 12, 4
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	eventType, err := protoregistry.GlobalTypes.FindMessageByName("dpt.tensorboard.Event")
	require.NoError(t, err)

	for len(data) > 0 {
		end := header + binary.LittleEndian.Uint64(data)
		message := eventType.New().Interface()
		require.NoError(t, proto.Unmarshal(data[header:end], message))
		var e eventRecord
		require.NoError(t, json.Unmarshal([]byte(protojson.Format(message)), &e))
		events = append(events, e)
		data = data[end+checksum:]
	}
	return events
}

// expectInTensorBoard checks a run's float32 values in its event file.
func expectInTensorBoard(t *testing.T, out string, steps []outputs.StepLine, evals []outputs.EvalLine) {
	t.Helper()
	type point struct {
		tag  string
		step int64
	}
	got := map[point]float32{}
	want := map[point]float32{}

	for _, e := range readEvents(t, filepath.Join(out, "tensorboard", outputs.EventFileName)) {
		for _, v := range e.Summary.Values {
			got[point{v.Tag, e.Step}] = v.SimpleValue
		}
	}

	for _, l := range steps {
		want[point{"train/loss", int64(l.Step)}] = float32(l.Loss)
		want[point{"train/learning_rate", int64(l.Step)}] = float32(l.LearningRate)
		want[point{"train/grad_norm", int64(l.Step)}] = float32(l.GradNorm)
		want[point{"train/tokens_per_s", int64(l.Step)}] = float32(l.TokensPerSecond)
		want[point{"train/workers", int64(l.Step)}] = float32(l.Workers)
	}

	for _, l := range evals {
		want[point{"eval/loss", int64(l.Step)}] = float32(l.Loss)
		want[point{"eval/score", int64(l.Step)}] = float32(l.Score)
		var metrics map[string]float32
		require.NoError(t, json.Unmarshal(l.Metrics, &metrics))
		for name, v := range metrics {
			want[point{"eval/" + name, int64(l.Step)}] = v
		}
	}

	for p, v := range want {
		found, there := got[p]
		assert.Truef(t, there, "TensorBoard has %s of step %d (%v)", p.tag, p.step, there)
		assert.Equalf(t, v, found, "TensorBoard has %s of step %d", p.tag, p.step)
	}
}

// Prometheus, the dashboard and TensorBoard all agree with the output files.
func TestMetrics(t *testing.T) {
	t.Parallel()
	out := t.TempDir()
	c := start(t, "dpt-coord", smallJob(out, "--stay", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0",
		"--steps", "7", "--eval-every", "3", "--eval-split", "train", "--max-eval-samples", "8")...)
	coord := httpAddrOf(t, c)
	addr := workerAddrOf(t, c)
	w := httpAddrOf(t, start(t, "dpt-worker", "--coord", addr, "--stay", "--http", "127.0.0.1:0"))

	const finished = `dpt_job_status{status="finished"}`
	samples := scrape(t, coord)
	for ; samples[finished] == 0; samples = scrape(t, coord) {
		time.Sleep(20 * time.Millisecond)
	}
	require.Truef(t, c.stdout.Await("Done: step 7"), "the job has no summary: %s", c.stderr.String())

	lines := allLines[outputs.StepLine](t, out, "metrics.jsonl")
	evals := allLines[outputs.EvalLine](t, out, "eval.jsonl")
	step := lines[len(lines)-1]
	eval := evals[len(evals)-1]
	samples = scrape(t, coord)

	for name, want := range map[string]float64{
		finished:                                  1,
		"dpt_job_step":                            7,
		"dpt_job_steps":                           7,
		"dpt_job_loss":                            step.Loss,
		"dpt_job_learning_rate":                   step.LearningRate,
		"dpt_job_gradient_norm":                   step.GradNorm,
		"dpt_job_tokens_per_second":               step.TokensPerSecond,
		`dpt_job_evaluation_loss{split="train"}`:  eval.Loss,
		`dpt_job_evaluation_score{split="train"}`: eval.Score,
		"dpt_generation":                          float64(step.Generation),
		"dpt_workers":                             1,
		"dpt_replica_leader":                      1,
		"dpt_step_duration_seconds_count":         7,
		"dpt_commit_duration_seconds_count":       7,
	} {
		got, there := samples[name]
		assert.Truef(t, there, "%s (%v)", name, there)
		assert.Equal(t, want, got, name)
	}

	file := regexp.MustCompile(`browser.*url_file"?[=:]"?([^"\n]+)`).FindStringSubmatch(c.stderr.String())[1]
	key := regexp.MustCompile(`/key/\w+`).FindString(string(testutil.ReadFile(t, file)))
	expectOnDashboard(t, coord, key, map[string]float64{
		"step":        7,
		"last-loss":   step.Loss,
		"last-lr":     step.LearningRate,
		"last-norm":   step.GradNorm,
		"last-tokens": step.TokensPerSecond,
		"best-score":  samples["dpt_job_best_score"],
	}, lines)

	expectInTensorBoard(t, out, lines, evals)
	samples = scrape(t, w)
	assert.Equal(t, 7.0, samples["dpt_worker_step"])
	assert.Equal(t, 7.0, samples["dpt_worker_step_duration_seconds_count"])

	for _, url := range []string{coord + "/readyz", w + "/healthz"} {
		r, err := http.Get(url)
		require.NoError(t, err)
		r.Body.Close()
		assert.Equalf(t, http.StatusOK, r.StatusCode, "%s: %s", url, r.Status)
	}
}

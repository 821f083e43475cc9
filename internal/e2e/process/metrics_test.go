package process

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/outputs/tensorboard"
	"github.com/dptune/dpt/internal/testutil"
)

// httpAddrOf waits for the process to log its HTTP address.
func httpAddrOf(t *testing.T, p *process) string {
	t.Helper()
	line := regexp.MustCompile(`address=(http://\S+)`)
	if !p.stderr.Await("serving health, readiness and metrics") {
		t.Fatalf("no HTTP port: %s", p.stderr.String())
	}
	return line.FindStringSubmatch(p.stderr.String())[1]
}

// scrape returns the samples of /metrics by their name and labels.
func scrape(t *testing.T, addr string) map[string]float64 {
	t.Helper()
	r, err := http.Get(addr + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	samples := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		if i := strings.LastIndexByte(strings.TrimSpace(line), ' '); i > 0 && line[0] != '#' {
			if samples[line[:i]], err = strconv.ParseFloat(strings.TrimSpace(line[i:]), 64); err != nil {
				t.Fatal(err)
			}
		}
	}
	return samples
}

// allLines decodes a file of JSON lines.
func allLines[T any](t *testing.T, path ...string) (list []T) {
	t.Helper()
	for line := range bytes.Lines(testutil.ReadFile(t, path...)) {
		var v T
		if err := json.Unmarshal(line, &v); err != nil {
			t.Fatal(err)
		}
		list = append(list, v)
	}
	return list
}

// expectOnDashboard checks values on the dashboard page and in its chart data.
func expectOnDashboard(t *testing.T, addr, job string, page map[string]float64, steps []outputs.StepLine) {
	t.Helper()
	fetch := func(path string) string {
		r, err := http.Get(addr + path)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		text, err := io.ReadAll(r.Body)
		if err != nil || r.StatusCode != http.StatusOK {
			t.Fatalf("%s: %s, %v: %s", path, r.Status, err, text)
		}
		return string(text)
	}
	text := fetch("/?job=" + job)
	for id, want := range page {
		_, after, _ := strings.Cut(text, `id="`+id+`" value="`)
		value, _, _ := strings.Cut(after, `"`)
		if got, err := strconv.ParseFloat(value, 64); err != nil || got != want {
			t.Errorf("the dashboard's %s is %q, want %v", id, value, want)
		}
	}
	var charts struct {
		Step                   []int64
		Loss, LR, Norm, Tokens []float64
	}
	if err := json.Unmarshal([]byte(fetch("/steps?job="+job)), &charts); err != nil {
		t.Fatal(err)
	}
	if len(charts.Step) != len(steps) {
		t.Fatalf("the dashboard draws %d steps, want %d", len(charts.Step), len(steps))
	}
	for i, l := range steps {
		if charts.Step[i] != l.Step || charts.Loss[i] != l.Loss || charts.LR[i] != l.LR ||
			charts.Norm[i] != l.GradNorm || charts.Tokens[i] != l.TokensPerSec {
			t.Errorf("the dashboard's values for step %d differ from metrics.jsonl", l.Step)
		}
	}
}

// expectInTensorBoard checks a run's float32 values in its event file.
func expectInTensorBoard(t *testing.T, out string, steps []outputs.StepLine, evals []outputs.EvalLine) {
	t.Helper()
	type point struct {
		tag  string
		step int64
	}
	got, want := map[point]float32{}, map[point]float32{}
	err := tensorboard.Read(filepath.Join(out, "tensorboard"), func(step int64, scalars []tensorboard.Scalar) {
		for _, s := range scalars {
			got[point{s.Tag, step}] = float32(s.Value)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range steps {
		want[point{"train/loss", l.Step}] = float32(l.Loss)
		want[point{"train/learning_rate", l.Step}] = float32(l.LR)
		want[point{"train/grad_norm", l.Step}] = float32(l.GradNorm)
		want[point{"train/tokens_per_s", l.Step}] = float32(l.TokensPerSec)
		want[point{"train/workers", l.Step}] = float32(l.Workers)
	}
	for _, l := range evals {
		want[point{"eval/loss", l.Step}] = float32(l.Loss)
		want[point{"eval/score", l.Step}] = float32(l.Score)
		var metrics map[string]float32
		if err := json.Unmarshal(l.Metrics, &metrics); err != nil {
			t.Fatal(err)
		}
		for name, v := range metrics {
			want[point{"eval/" + name, l.Step}] = v
		}
	}
	for p, v := range want {
		if found, there := got[p]; !there || found != v {
			t.Errorf("TensorBoard has %s of step %d as %v (%v), want %v", p.tag, p.step, found, there, v)
		}
	}
}

// Prometheus, the dashboard and TensorBoard all agree with the output files.
func TestMetrics(t *testing.T) {
	t.Parallel()
	out := t.TempDir()
	c := start(t, "dpt-coord", "--serve", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--out", out)
	coord, addr := httpAddrOf(t, c), workerAddrOf(t, c)
	w := httpAddrOf(t, start(t, "dpt-worker", "--coord", addr, "--http", "127.0.0.1:0"))
	job := smallJob("")
	job = job[:len(job)-4] // Drop --eval-every and --out.
	start(t, "dpt", append([]string{"submit", "--coord", addr, "--name", "run", "--steps", "7",
		"--eval-every", "3", "--eval-split", "train"}, job...)...).mustEnd(0)

	const finished = `dpt_jobs{status="finished"}`
	samples := scrape(t, coord)
	for ; samples[finished] == 0; samples = scrape(t, coord) {
		time.Sleep(20 * time.Millisecond)
	}
	if !c.stderr.Await(`msg="job finished"`) {
		t.Fatalf("the job did not exit: %s", c.stderr.String())
	}
	lines := allLines[outputs.StepLine](t, out, "run", "metrics.jsonl")
	evals := allLines[outputs.EvalLine](t, out, "run", "eval.jsonl")
	step, eval := lines[len(lines)-1], evals[len(evals)-1]
	samples = scrape(t, coord)
	for name, want := range map[string]float64{
		finished:                                  1,
		"dpt_job_step":                            7,
		"dpt_job_steps":                           7,
		"dpt_job_loss":                            step.Loss,
		"dpt_job_learning_rate":                   step.LR,
		"dpt_job_gradient_norm":                   step.GradNorm,
		"dpt_job_tokens_per_second":               step.TokensPerSec,
		`dpt_job_evaluation_loss{split="train"}`:  eval.Loss,
		`dpt_job_evaluation_score{split="train"}`: eval.Score,
		"dpt_generation":                          float64(step.Generation),
		"dpt_workers":                             1,
		"dpt_replica_leader":                      1,
		"dpt_step_duration_seconds_count":         7,
		"dpt_commit_duration_seconds_count":       7,
	} {
		if got, there := samples[name]; !there || got != want {
			t.Errorf("%s: %v (%v), want %v", name, got, there, want)
		}
	}
	expectOnDashboard(t, coord, "run", map[string]float64{
		"step":        7,
		"last-loss":   step.Loss,
		"last-lr":     step.LR,
		"last-norm":   step.GradNorm,
		"last-tokens": step.TokensPerSec,
		"best-score":  samples["dpt_job_best_score"],
	}, lines)
	expectInTensorBoard(t, filepath.Join(out, "run"), lines, evals)
	samples = scrape(t, w)
	if samples["dpt_worker_step"] != 7 || samples["dpt_worker_step_duration_seconds_count"] != 7 {
		t.Errorf("the worker's last step is %v of %v, want 7 of 7",
			samples["dpt_worker_step"], samples["dpt_worker_step_duration_seconds_count"])
	}
	for _, addr := range []string{coord, w} {
		r, err := http.Get(addr + "/readyz")
		if err != nil {
			t.Fatal(err)
		}
		r.Body.Close()
		if r.StatusCode != http.StatusOK {
			t.Errorf("%s is not ready: %s", addr, r.Status)
		}
	}
}

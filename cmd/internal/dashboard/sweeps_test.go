package dashboard

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/coordinator/rundir"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/internal/testutil"
)

// text replaces each HTML tag with a space.
func text(html string) string {
	var b strings.Builder
	for part := range strings.SplitSeq(html, "<") {
		_, after, _ := strings.Cut(part, ">")
		b.WriteString(after + " ")
	}
	return strings.Join(strings.Fields(b.String()), " ")
}

// serveSweep serves a sweep of three seeds, of which two have scored 30 and 40. Only the first has
// evaluated the untuned model, which scores 41. The served directory is relative to the sweep's.
func serveSweep(t *testing.T, served string) (addr string) {
	dir := filepath.Join(t.TempDir(), "sw")
	require.NoError(t, os.Mkdir(dir, 0o755))
	plan := sweep.Plan{Runs: []sweep.PlannedRun{{Name: "seed1"}, {Name: "seed2"}, {Name: "seed3"}}}
	require.NoError(t, plan.Write(dir))
	testutil.WriteFile(t, filepath.Join(dir, "scores.svg"), []byte("<svg/>"))

	for i, accuracy := range []int{30, 40} {
		f := run.Run{
			Status: coordpb.StatusFinished, Finished: true, Step: 1, AdapterStep: 1,
			Spec: job.Spec{Task: "rte", Steps: 1, Seed: uint64(i)}, Majority: []byte(`{"accuracy":20}`),
		}
		f.Spec.Method = "dpt"
		if i == 0 {
			f.Untuned = []byte(`{"accuracy":41}`)
			f.UntunedEvaluation = &outputs.EvalLine{Metrics: f.Untuned}
		}
		data, err := json.Marshal(f)
		require.NoError(t, err)

		runDir := filepath.Join(dir, sweep.RunsDir, plan.Runs[i].Name)
		require.NoError(t, os.MkdirAll(runDir, 0o755))
		testutil.WriteFile(t, filepath.Join(runDir, "job.json"), data)
		line := fmt.Appendf(nil, `{"step":1,"score":%d,"metrics":{"accuracy":%[1]d}}`, accuracy)
		testutil.WriteFile(t, filepath.Join(runDir, "eval.jsonl"), line)
	}

	var d Dashboard
	d.WatchDir(rundir.Reader{Dir: filepath.Join(dir, served)})
	return serveDashboard(t, &d)
}

func TestSweepOpensWithItsReport(t *testing.T) {
	_, html := get(t, serveSweep(t, "."))
	beforeJob, _, _ := strings.Cut(html, `<div id="head">`)
	assert.Contains(t, text(beforeJob), "2 of 3 runs are finished")
	assert.Contains(t, text(beforeJob),
		"majority class 20.00 Untuned model 41.00 DPT 0 2 of 3 35.00 ± 7.07 (2 of 3 seeds)")
	assert.Contains(t, beforeJob, `href="?job=seed2"`)
	assert.Contains(t, beforeJob, `src="figures/scores.svg?`)
}

func TestEveryRunOfASweepHasTheUntunedBaseline(t *testing.T) {
	addr := serveSweep(t, ".")
	for _, run := range []string{"seed1", "seed2"} {
		_, html := get(t, addr+"/?job="+run)
		assert.Contains(t, text(html), "does not beat the untuned model (41", run)
		assert.Contains(t, text(html), "untuned model: accuracy 41.0", run)
	}
}

func TestOnlyFiguresOfASweepAreServed(t *testing.T) {
	addr := serveSweep(t, ".")
	for path, code := range map[string]int{
		"/figures/scores.svg": 200, "/figures/other.svg": 404, "/figures/sweep.json": 404, "/figures/..%2fa.svg": 404,
		"/figures/scores.svg?sweep=../sw": 404,
	} {
		r, _ := get(t, addr+path)
		assert.Equalf(t, code, r.StatusCode, "%s: %s", path, r.Status)
	}
}

func TestSweepInASubdirectoryKeepsItsBaselineAndTable(t *testing.T) {
	addr := serveSweep(t, "..")
	_, html := get(t, addr+"/?job=sw/runs/seed2")
	assert.Contains(t, text(html), "does not beat the untuned model (41")
	assert.Contains(t, text(html), "DPT 0 2 of 3 35.00 ± 7.07 (2 of 3 seeds)")
	assert.Contains(t, html, `src="figures/scores.svg?sweep=sw&`)

	r, _ := get(t, addr+"/figures/scores.svg?sweep=sw")
	assert.Equal(t, 200, r.StatusCode)
}

func TestUnknownRunsAreNamed(t *testing.T) {
	addr := serveSweep(t, ".")
	_, html := get(t, addr+"/?job=seed9")
	assert.Contains(t, html, `data-state="not found"`)
	_, html = get(t, addr+"/?job=seed1&with=seed9")
	assert.Contains(t, html, `Found no run "seed9" to compare with`)
}

package dashboard

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator/coordpb"
)

// run returns a sweep job, which is finished if accuracy is positive. Tables must show the
// accuracy, not the score.
func run(name string, accuracy float64) *coordpb.Job {
	j := &coordpb.Job{Id: "id-" + name, Name: name, Status: "queued"}
	if accuracy > 0 {
		metrics := fmt.Appendf(nil, `{"accuracy":%v,"f1":0}`, accuracy)
		j.Status = "finished"
		j.Best = &coordpb.JobEvaluation{Score: accuracy / 2, Metrics: metrics}
	}
	return j
}

// text replaces each HTML tag with a space.
func text(html string) string {
	var b strings.Builder
	for part := range strings.SplitSeq(html, "<") {
		_, after, _ := strings.Cut(part, ">")
		b.WriteString(after + " ")
	}
	return strings.Join(strings.Fields(b.String()), " ")
}

func TestSweepsOfAQueue(t *testing.T) {
	failed := run("s.t5-cb-dpt-c20-b10-lr1-0123abcd-seed2", 0)
	failed.Status = "failed"
	var s sweeps

	list := &coordpb.JobList{Jobs: []*coordpb.Job{
		run("s.t5-cb-dpt-c20-b10-lr1-0123abcd-seed1", 80),
		failed,
		run("lr-0.3", 99), // This job is not part of a sweep.
		run("s.t5-cb-dpt-c20-b10-lr1-0123abcd-seed2.2", 90),
		run("s.t5-wic-pt-c20-lr1-0123abcd-seed1", 0),
		run("s.t6-cb-pt-c20-lr1-0123abcd-seed1", 70),
		run("later.t5-cb-pt-c20-lr1-0123abcd-seed1", 60),
	}}

	html := string(s.get(list))
	const want = "Sweep later.t5 1 of 1 run finished Method cb pt c20 lr1 60.00 % 1 " +
		"Sweep s.t5 2 of 3 runs finished Method cb wic dpt c20 b10 lr1 85.00 % 1 2 pt c20 lr1 3 " +
		"Sweep s.t6 1 of 1 run finished Method cb pt c20 lr1 70.00 % 4 Cells show"
	got := text(html)
	assert.Truef(t, strings.HasPrefix(got, want), "the page shows %q, want %q", got, want)

	for _, want := range []string{
		`title="run 2, seed 2: finished, accuracy 90.0, f1 0.0" ` +
			`href="/?job=id-s.t5-cb-dpt-c20-b10-lr1-0123abcd-seed2.2"`,
		`title="run 3, seed 1: queued"`,
	} {
		assert.Contains(t, html, want)
	}

	for range 10 {
		s.get(&coordpb.JobList{})
	}

	assert.Equal(t, html, string(s.get(list)), "the same list was rendered differently")
	assert.LessOrEqual(t, len(s.cache), 4, "the same list was rendered differently")
	assert.Empty(t, (&sweeps{}).get(&coordpb.JobList{Jobs: []*coordpb.Job{run("a", 1)}}))
}

// A local sweep also shows unsubmitted runs and figures.
func TestSweepOfADirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "mine")
	var plan sweep.Plan
	for i := range 6 {
		plan.Runs = append(plan.Runs, sweep.PlannedRun{Name: fmt.Sprintf("t5-cb-dpt-lr1-%08d-seed%d", i/3, i%3)})
	}
	require.NoError(t, os.Mkdir(dir, 0o755))
	require.NoError(t, plan.Write(dir))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "scores.svg"), []byte("<svg/>"), 0o644))
	var d Dashboard
	d.WatchSweep(dir)
	html := string(d.sweeps.get(&coordpb.JobList{Jobs: []*coordpb.Job{run("mine."+plan.Runs[0].Name, 70)}}))
	got := text(html)
	assert.Contains(t, got, "1 of 6 runs finished")
	assert.Contains(t, got, "70.00 % 1 2 3 dpt lr1 (variant 2) 4 5 6")
	assert.Contains(t, html, `src="/figures/scores.svg?`, "missing figure in")

	addr := serveDashboard(t, &d)
	for path, code := range map[string]int{
		"/figures/scores.svg": 200, "/figures/other.svg": 404, "/figures/sweep.json": 404, "/figures/..%2fa.svg": 404,
	} {
		r, _ := get(t, addr+path)
		assert.Equalf(t, code, r.StatusCode, "%s: %s", path, r.Status)
	}
}

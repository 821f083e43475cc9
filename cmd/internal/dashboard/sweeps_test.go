package dashboard

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/sweep"
)

// run returns a sweep job, which is finished if accuracy is positive. Tables must show the
// accuracy, not the score.
func run(name string, accuracy float64) *coordpb.Job {
	j := &coordpb.Job{Id: "id-" + name, Name: name, Status: "queued"}
	if accuracy > 0 {
		metrics := fmt.Appendf(nil, `{"accuracy":%v,"f1":0}`, accuracy)
		j.Status, j.Best = "finished", &coordpb.JobEvaluation{Score: accuracy / 2, Metrics: metrics}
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
	failed := run("s.t5-cb-dpt-c20-b10-seed2", 0)
	failed.Status = "failed"
	var s sweeps
	list := &coordpb.JobList{Jobs: []*coordpb.Job{
		run("s.t5-cb-dpt-c20-b10-seed1", 80),
		failed,
		run("lr-0.3", 99), // This job is not part of a sweep.
		run("s.t5-cb-dpt-c20-b10-seed2.2", 90),
		run("s.t5-wic-pt-c20-seed1", 0),
		run("s.t6-cb-pt-c20-seed1", 70),
		run("later.t5-cb-pt-c20-seed1", 60),
	}}
	html := string(s.get(list))
	const want = "Sweep later.t5 1 of 1 run finished Method cb pt c20 60.00 % 1 " +
		"Sweep s.t5 2 of 3 runs finished Method cb wic dpt c20 b10 85.00 % 1 2 pt c20 3 " +
		"Sweep s.t6 1 of 1 run finished Method cb pt c20 70.00 % 4 Cells show"
	if got := text(html); !strings.HasPrefix(got, want) {
		t.Errorf("the page shows %q, want %q", got, want)
	}
	for _, want := range []string{
		`title="run 2, seed 2: finished, accuracy 90.0, f1 0.0" href="/?job=id-s.t5-cb-dpt-c20-b10-seed2.2"`,
		`title="run 3, seed 1: queued"`,
	} {
		if !strings.Contains(html, want) {
			t.Errorf("missing %s in %s", want, html)
		}
	}
	for range 10 {
		s.get(&coordpb.JobList{})
	}
	if string(s.get(list)) != html || len(s.cache) > 4 {
		t.Errorf("the same list was rendered differently, or cached among %d entries", len(s.cache))
	}
	if html := (&sweeps{}).get(&coordpb.JobList{Jobs: []*coordpb.Job{run("a", 1)}}); html != "" {
		t.Errorf("got %q without a sweep", html)
	}
}

// A local sweep also shows unsubmitted runs and figures.
func TestSweepOfADirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "mine")
	grid, err := sweep.Preset("custom", []string{""})
	if err != nil {
		t.Fatal(err)
	}
	grid.Settings, grid.Tasks = job.DefaultSettings(), []string{"cb", "rte"}
	if err := sweep.WriteGrid(dir, grid); err != nil {
		t.Fatal(err)
	}
	results, err := sweep.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	results.Close()
	if err := os.WriteFile(filepath.Join(dir, "scores.svg"), []byte("<svg/>"), 0o644); err != nil {
		t.Fatal(err)
	}
	var d Dashboard
	d.WatchSweep(dir)
	html := string(d.sweeps.get(&coordpb.JobList{Jobs: []*coordpb.Job{run("mine."+grid.Runs()[0].Key(), 70)}}))
	if got := text(html); !strings.Contains(got, "1 of 6 runs finished") || !strings.Contains(got, "70.00 % 1 2 3") {
		t.Errorf("the page shows %q, want one of six runs finished", got)
	}
	if !strings.Contains(html, `src="/figures/scores.svg?`) {
		t.Errorf("missing figure in %s", html)
	}
	addr := serveDashboard(t, &d)
	for path, code := range map[string]int{
		"/figures/scores.svg": 200, "/figures/other.svg": 404, "/figures/sweep.json": 404, "/figures/..%2fa.svg": 404,
	} {
		if r, _ := get(t, addr+path); r.StatusCode != code {
			t.Errorf("%s: %s, want %d", path, r.Status, code)
		}
	}
}

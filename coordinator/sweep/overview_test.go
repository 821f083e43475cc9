package sweep

import (
	"fmt"
	"slices"
	"testing"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/dataset"
)

func TestOverview(t *testing.T) {
	g, err := Preset("custom", []string{""})
	if err != nil {
		t.Fatal(err)
	}
	g.Tasks, g.Seeds = []string{"cb"}, []uint64{1, 2, 3, 4, 5}
	key := func(n int) string { return g.Runs()[n-1].Key() }
	results := []Result{}
	for _, n := range []int{2, 1} {
		results = append(results, Result{
			Run: g.Runs()[n-1], Key: key(n), Score: float64(10 * n), BestStep: 4, Steps: 5, Budget: 5, Seconds: 100,
			Metrics:     dataset.Metrics{{Name: "accuracy", Value: float64(10 * n)}},
			Evaluations: []Evaluation{{Step: 4, Score: float64(10 * n)}, {Step: 5}},
		})
	}
	jobs := []*coordpb.Job{
		{Name: "mine." + key(2), Status: "finished"}, {Name: "another", Status: "running"},
		{Name: "mine." + key(3), Status: "failed"}, {Name: "mine." + key(3) + ".2", Status: "running", SecondsLeft: 30},
		{Name: "mine." + key(4), Status: "failed"},
	}
	o := NewOverview(g, results, jobs, "mine.")
	var found []string
	for _, j := range o.Runs {
		found = append(found, fmt.Sprintf("%s %s %v", j.Name, j.Status, j.Best.GetScore()))
	}
	want := []string{
		key(1) + " finished 10", key(2) + " finished 20", key(3) + " running 0", key(4) + " failed 0",
		key(5) + " queued 0",
	}
	if !slices.Equal(found, want) {
		t.Errorf("runs\n%q, want\n%q", found, want)
	}
	if o.Total != 5 || o.SecondsLeft != 230 { // 30 for the third run, 100 for each of two more
		t.Errorf("%d runs, %v s left, want 5 and 230", o.Total, o.SecondsLeft)
	}
}

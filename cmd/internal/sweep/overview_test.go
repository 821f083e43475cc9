package sweep

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/dataset"
)

func TestOverview(t *testing.T) {
	g, err := Preset("custom", []string{""})
	require.NoError(t, err)
	g.Tasks = []string{"cb"}
	g.Seeds = []uint64{1, 2, 3, 4, 5}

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
	assert.Equal(t, want, found, "runs")

	// 30 for the third run, 100 for each of two more
	assert.Equal(t, 5, o.Total)
	assert.Equal(t, 230.0, o.SecondsLeft)
}

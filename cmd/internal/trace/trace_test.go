package trace

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// twoSteps returns two steps of two workers. The second is not committed.
func twoSteps() []*coordpb.StepTrace {
	step := func(n, at int64) *coordpb.StepTrace {
		workers := []*coordpb.WorkerTrace{
			{Id: "a", Host: "h1", Began: at, Computed: at + 1000, Reported: at + 3000, Rows: 7},
			{Id: "b", Host: "h2", Began: at, Computed: at + 2000, Reported: at + 3500, Rows: 9},
		}
		return &coordpb.StepTrace{Job: "j", Step: n, Generation: 1, Completed: at + 4000, Workers: workers}
	}
	steps := []*coordpb.StepTrace{step(1, 1e6), step(2, 2e6)}
	steps[0].Committed = 1e6 + 5000
	return steps
}

func TestChromeTrace(t *testing.T) {
	steps := twoSteps()
	steps[1].Committed = steps[1].Completed + 2000
	steps[0].Committed = steps[1].Completed + 1000 // The commits overlap.
	data, err := Marshal(steps)
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		TraceEvents []traceEvent
		OtherData   struct{ Began time.Time }
	}
	if err := json.Unmarshal(data, &file); err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, e := range file.TraceEvents {
		if e.PID == 0 || e.Phase != "M" && e.TID == 0 {
			t.Errorf("%v belongs to the idle process, which viewers hide", e)
		}
		switch {
		case e.Name == "thread_name":
			found = append(found, fmt.Sprintf("%d is %v", e.TID, e.Args["name"]))
		case e.Phase == "X":
			found = append(found, fmt.Sprintf("%d %s %v at %g+%g", e.TID, e.Name, e.Args["step"], e.Time, e.Duration))
		}
	}
	want := []string{
		"1 is coordinator",
		"2 is a on h1", "2 gradient 1 at 0+1", "2 all-reduce and update 1 at 1+2",
		"3 is b on h2", "3 gradient 1 at 0+2", "3 all-reduce and update 1 at 2+1.5",
		"1 commit 1 at 4+1001",
		"2 gradient 2 at 1000+1", "2 all-reduce and update 2 at 1001+2",
		"3 gradient 2 at 1000+2", "3 all-reduce and update 2 at 1002+1.5",
		"4 is coordinator", "4 commit 2 at 1004+2",
	}
	if !slices.Equal(found, want) {
		t.Errorf("found\n%s\nwant\n%s", strings.Join(found, "\n"), strings.Join(want, "\n"))
	}
	if began := file.OtherData.Began.UnixNano(); began != steps[0].Workers[0].Began {
		t.Errorf("it began at %d", began)
	}
}

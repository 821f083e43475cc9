package sim

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"google.golang.org/grpc/codes"

	"github.com/dptune/dpt/coordinator"
)

// TestHistory checks the queue model against sequential histories.
func TestHistory(t *testing.T) {
	type answered struct {
		call  Call
		reply reply
	}

	do := func(m Method, job string, code codes.Code) answered {
		return answered{Call{Method: m, Job: job}, reply{code: code}}
	}

	list := func(jobs ...entry) answered { return answered{Call{Method: List}, reply{jobs: jobs}} }
	a := func(s coordinator.Status, step int64) entry { return entry{name: "a", status: s, step: step} }
	b := func(s coordinator.Status) entry { return entry{name: "b", status: s} }
	submitA := do(Submit, "a", codes.OK)
	submitB := do(Submit, "b", codes.OK)
	lostA := answered{submitA.call, reply{lost: true}}
	rivalA := answered{call: Call{Method: Submit, Job: "a", Conflicting: true}}
	nextB := do(Prioritize, "b", codes.OK)
	overtaken := list(b(coordinator.Running), a(coordinator.Waiting, 0))

	for _, c := range []struct {
		name  string
		want  bool
		calls []answered
	}{
		{"jobs run in order", true,
			[]answered{submitA, submitB, list(a(coordinator.Finished, 3), b(coordinator.Running))}},
		{"a job is put first", true, []answered{submitA, submitB, nextB, overtaken}},
		{"a job overtakes unasked", false, []answered{submitA, submitB, overtaken}},
		{"two jobs run", false, []answered{submitA, submitB, list(a(coordinator.Running, 0), b(coordinator.Running))}},
		{"an acknowledged job is lost", false, []answered{submitA, list()}},
		{"an acknowledged job is not found", false, []answered{submitA, do(Cancel, "a", codes.NotFound)}},
		{"an unanswered call comes late", true, []answered{lostA, list(), list(a(coordinator.Waiting, 0))}},
		{"an unanswered call is undone", false, []answered{lostA, list(a(coordinator.Waiting, 0)), list()}},
		{"many are undone", false,
			append(slices.Repeat([]answered{lostA}, 50), list(a(coordinator.Waiting, 0)), list())},
		{"a name is given twice", false, []answered{submitA, rivalA}},
		{"a cancelled job ends", false,
			[]answered{submitA, do(Cancel, "a", codes.OK), list(a(coordinator.Finished, 3))}},
		{"steps go back", false, []answered{submitA, list(a(coordinator.Running, 2)), list(a(coordinator.Running, 1))}},
	} {
		var h history
		for _, k := range c.calls {
			h.add(k.call, h.tick(), k.reply)
		}
		assert.Equal(t, c.want, h.linearizable(), c.name)
	}
}

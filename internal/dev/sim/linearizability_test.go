package sim

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/anishathalye/porcupine"
	"google.golang.org/grpc/codes"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
)

// history records client calls for a linearizability check (Herlihy and Wing, 1990). A call without
// a response may take effect at any later time, or never.
type history struct {
	mu    sync.Mutex
	clock int64 // A logical clock; simulated time has ties.
	calls []porcupine.Operation
	// blockable names the jobs whose files may be missing, which other jobs may overtake.
	blockable []string
}

// reply is the outcome of a call.
type reply struct {
	lost bool // No response arrived.
	code codes.Code
	jobs queue // The result of List.
}

// tick advances and returns the logical clock.
func (h *history) tick() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	return h.clock
}

// add adds a call that has just ended.
func (h *history) add(c Call, began int64, r reply) {
	ended := h.tick()
	if r.lost {
		ended = math.MaxInt64
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls = append(h.calls, porcupine.Operation{Input: c, Call: began, Output: r, Return: ended})
}

// linearizable reports whether a sequential queue could have produced all responses.
func (h *history) linearizable() bool {
	model := porcupine.NondeterministicModel{
		Init:  func() []any { return []any{queue{}} },
		Equal: func(a, b any) bool { return slices.Equal(a.(queue), b.(queue)) },
		Step: func(state, call, apply any) (next []any) {
			for _, q := range state.(queue).futures(h.blockable) {
				if after, possible := q.apply(call.(Call), apply.(reply)); possible {
					next = append(next, after)
				}
			}
			return next
		},
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.calls) == 0 || porcupine.CheckOperations(model.ToModel(), withoutRepeats(h.calls))
}

// withoutRepeats keeps only the first of identical unanswered calls, because each one doubles the
// search space. Dropping such a call can only make the check stricter.
func withoutRepeats(calls []porcupine.Operation) []porcupine.Operation {
	byStart := func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) }
	kept := map[Method]int{Submit: 1, Cancel: 1, Prioritize: 2}
	seen := map[string]int{}
	return slices.DeleteFunc(slices.SortedFunc(slices.Values(calls), byStart), func(o porcupine.Operation) bool {
		if !o.Output.(reply).lost {
			return false
		}
		c := o.Input.(Call)
		seen[c.String()]++
		return seen[c.String()] > kept[c.Method]
	})
}

// queue is the sequential model of the job queue: ended jobs, the running job, and then queued
// jobs. Its methods return modified copies.
type queue []entry

// entry is a job of the model.
type entry struct {
	name   string
	rival  bool
	status coordinator.Status
	id     string // Empty until a client has seen it.
	step   int64  // The last step that a client has seen.
}

func (e entry) String() string { return fmt.Sprintf("%s:%s@%d", e.name, e.status, e.step) }

func entriesOf(jobs []*coordpb.Job) (q queue) {
	for _, j := range jobs {
		q = append(q, entry{name: j.Name, status: coordinator.Status(j.Status), id: j.Id, step: j.Step})
	}
	return q
}

func isOver(s coordinator.Status) bool { return s != coordinator.Waiting && s != coordinator.Running }

// move sets the status of job i and moves it ahead of the queued jobs. Unless it is queued itself,
// it also moves ahead of the running job.
func (q queue) move(i int, status coordinator.Status) queue {
	to := slices.IndexFunc(q, func(e entry) bool {
		return e.status == coordinator.Waiting || e.status == coordinator.Running && status != coordinator.Waiting
	})
	e := q[i]
	e.status = status
	return slices.Insert(slices.Delete(slices.Clone(q), i, i+1), to, e)
}

// futures returns all states reachable without a client call, as jobs start, finish or fail.
func (q queue) futures(blockable []string) []queue {
	all := []queue{q}
	add := func(next queue) {
		if !slices.ContainsFunc(all, func(o queue) bool { return slices.Equal(o, next) }) {
			all = append(all, next)
		}
	}

	for k := 0; k < len(all); k++ {
		q := all[k]
		first := slices.IndexFunc(q, func(e entry) bool { return !isOver(e.status) })
		for i := first; i >= 0 && i+1 < len(q) && slices.Contains(blockable, q[i].name); i++ {
			overtaken := slices.Clone(q)
			overtaken[first].status = coordinator.Waiting
			add(overtaken.move(i+1, coordinator.Running))
			add(q.move(i+1, coordinator.Failed))
		}

		switch {
		case first < 0:
		case q[first].status == coordinator.Running:
			add(q.move(first, coordinator.Finished))
			add(q.move(first, coordinator.Failed))
		default:
			add(q.move(first, coordinator.Running))
			for i := first; i < len(q); i++ { // A job may be displaced before its load fails.
				add(q.move(i, coordinator.Failed))
			}
		}
	}

	return all
}

// apply applies a call and reports whether the reply is consistent with the model.
func (q queue) apply(c Call, r reply) (after queue, possible bool) {
	code := codes.OK
	i := slices.IndexFunc(q, func(e entry) bool { return e.name == c.Job })
	switch {
	case c.Method == List:
		after, possible = q.show(r.jobs)
		return after, possible && r.code == codes.OK
	case c.Method == Submit && i < 0:
		q = append(slices.Clone(q), entry{name: c.Job, rival: c.Conflicting, status: coordinator.Waiting})
	case c.Method == Submit && q[i].rival != c.Conflicting:
		code = codes.AlreadyExists
	case c.Method == Submit:
	case i < 0:
		code = codes.NotFound
	case c.Method == Cancel && !isOver(q[i].status):
		q = q.move(i, coordinator.Cancelled)
	case c.Method == Prioritize && q[i].status == coordinator.Waiting:
		q = q.move(i, coordinator.Waiting)
	default:
		code = codes.FailedPrecondition
	}

	return q, r.lost || r.code == code
}

// show applies a List result and reports whether it is consistent. IDs never change and steps never
// decrease.
func (q queue) show(seen queue) (after queue, possible bool) {
	if !slices.EqualFunc(q, seen, func(e, s entry) bool {
		return e.name == s.name && e.status == s.status && (e.id == "" || e.id == s.id) && e.step <= s.step
	}) {
		return nil, false
	}
	after = slices.Clone(q)
	for i, s := range seen {
		after[i].id = s.id
		after[i].step = s.step
	}
	return after, true
}

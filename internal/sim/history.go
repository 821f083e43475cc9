package sim

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/anishathalye/porcupine"
	"google.golang.org/grpc/codes"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
)

// history holds the calls that users have made of the queue. They must be linearizable (Herlihy and
// Wing, 1990): each seems to take effect at one instant between its start and its answer, on one
// queue that never fails. A call without an answer takes effect at any later time, or never.
type history struct {
	mu    sync.Mutex // guards what follows
	clock int64      // counts starts and answers; simulated time does not tell them all apart
	calls []porcupine.Operation
}

// reply is the answer to a call.
type reply struct {
	lost bool // there is none
	code codes.Code
	jobs queue // of a List
}

// tick returns the time of a call's start or answer.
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

// linearizable reports whether one queue could have given all answers.
func (h *history) linearizable() bool {
	model := porcupine.NondeterministicModel{
		Init:  func() []any { return []any{queue{}} },
		Equal: func(a, b any) bool { return slices.Equal(a.(queue), b.(queue)) },
		Step: func(state, call, answer any) (next []any) {
			for _, q := range state.(queue).futures() {
				if after, possible := q.answer(call.(Call), answer.(reply)); possible {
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

// withoutRepeats keeps the earliest of equal calls that have no answer, since each doubles the
// search. A job is submitted or cancelled once at most; it may be put first again. Leaving out such
// a call excuses no answer.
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

// queue is the model of a queue, as coordpb/jobs.proto describes it: the jobs that are over, oldest
// first, then the one that runs, then those that wait. Its methods return changed copies.
type queue []entry

// entry is a job of the model.
type entry struct {
	name   string
	rival  bool
	status fsm.Status
	id     string // "" until a user has seen it
	step   int64  // the last one that a user has seen
}

func (e entry) String() string { return fmt.Sprintf("%s:%s@%d", e.name, e.status, e.step) }

func entriesOf(jobs []*coordpb.Job) (q queue) {
	for _, j := range jobs {
		q = append(q, entry{name: j.Name, status: fsm.Status(j.Status), id: j.Id, step: j.Step})
	}
	return q
}

func isOver(s fsm.Status) bool { return s != fsm.Waiting && s != fsm.Running }

// move gives job i a status, and puts it before the other jobs that wait or, unless it waits
// itself, before all that are not over.
func (q queue) move(i int, status fsm.Status) queue {
	to := slices.IndexFunc(q, func(e entry) bool {
		return e.status == fsm.Waiting || e.status == fsm.Running && status != fsm.Waiting
	})
	e := q[i]
	e.status = status
	return slices.Insert(slices.Delete(slices.Clone(q), i, i+1), to, e)
}

// futures returns the queue and all that may become of it without a call: the first job starts or
// finishes, and any fails.
func (q queue) futures() []queue {
	all := []queue{q}
	add := func(next queue) {
		if !slices.ContainsFunc(all, func(o queue) bool { return slices.Equal(o, next) }) {
			all = append(all, next)
		}
	}
	for k := 0; k < len(all); k++ {
		q := all[k]
		first := slices.IndexFunc(q, func(e entry) bool { return !isOver(e.status) })
		switch {
		case first < 0:
		case q[first].status == fsm.Running:
			add(q.move(first, fsm.Finished))
			add(q.move(first, fsm.Failed))
		default:
			add(q.move(first, fsm.Running))
			for i := first; i < len(q); i++ { // another may have overtaken the one that cannot start
				add(q.move(i, fsm.Failed))
			}
		}
	}
	return all
}

// answer returns the queue after a call, and whether it could have given the reply.
func (q queue) answer(c Call, r reply) (after queue, possible bool) {
	code := codes.OK
	i := slices.IndexFunc(q, func(e entry) bool { return e.name == c.Job })
	switch {
	case c.Method == List:
		after, possible = q.show(r.jobs)
		return after, possible && r.code == codes.OK
	case c.Method == Submit && i < 0:
		q = append(slices.Clone(q), entry{name: c.Job, rival: c.Rival, status: fsm.Waiting})
	case c.Method == Submit && q[i].rival != c.Rival:
		code = codes.AlreadyExists
	case c.Method == Submit:
	case i < 0:
		code = codes.NotFound
	case c.Method == Cancel && !isOver(q[i].status):
		q = q.move(i, fsm.Cancelled)
	case c.Method == Prioritize && q[i].status == fsm.Waiting:
		q = q.move(i, fsm.Waiting)
	default:
		code = codes.FailedPrecondition
	}
	return q, r.lost || r.code == code
}

// show returns the queue after a user has seen a list, and whether it could have shown that list.
// A job keeps its id, and its steps never go back.
func (q queue) show(seen queue) (after queue, possible bool) {
	if !slices.EqualFunc(q, seen, func(e, s entry) bool {
		return e.name == s.name && e.status == s.status && (e.id == "" || e.id == s.id) && e.step <= s.step
	}) {
		return nil, false
	}
	after = slices.Clone(q)
	for i, s := range seen {
		after[i].id, after[i].step = s.id, s.step
	}
	return after, true
}

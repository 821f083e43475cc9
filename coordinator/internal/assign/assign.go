// Package assign distributes a step's micro-batches among ranks to minimize the makespan, which is
// the time at which the last rank finishes.
//
// Sums over micro-batches are exact, so the assignment affects only speed and never the result.
package assign

import (
	"fmt"
	"math"
	"slices"
	"sort"
)

// Work describes an assignment problem. Costs and speeds may use any consistent units.
type Work struct {
	// Costs[i] is the work in micro-batch i.
	Costs []int
	// Speeds[r] is the work that rank r does in a unit of time.
	Speeds []float64
	// Cached maps a micro-batch to the rank that cached it in an abandoned attempt. It costs that
	// rank nothing.
	Cached map[int]int
	// InProgress maps a micro-batch to the rank that is already computing it.
	InProgress map[int]int
	// Audited holds the micro-batches that a second rank computes too.
	Audited map[int]bool
	// Classes, if not nil, holds each rank's numerics class. A rank audits only its own class,
	// except to measure its speed.
	Classes []string
	// Excluded, if not nil, reports whether a rank may neither compute nor audit a micro-batch.
	Excluded func(micro, rank int) bool
	// Measured holds the ranks that receive an audit if they would otherwise idle, to measure their
	// speed.
	Measured map[int]bool
}

// task is a micro-batch to compute: for the sum, or to audit it.
type task struct {
	micro int
	audit bool
}

// maxTrials limits the optimization to a fraction of a millisecond.
const maxTrials = 100_000

// assignment is an assignment under construction.
type assignment struct {
	Work
	byRank     [][]task  // The movable tasks of each rank.
	inProgress []int     // The cost of each rank's in-progress work, which cannot move.
	loads      []float64 // The total cost of each rank.
	pace       []float64 // Each rank's time per unit of work.
	owner      []int     // The rank whose shard contains each micro-batch.
	auditor    []int     // The rank that audits each micro-batch, or -1.
	trials     int       // The number of candidates examined.
}

// Assign returns each rank's shard and audits as sorted lists of micro-batch indexes.
//
// It starts with longest-processing-time-first scheduling, breaking ties by lowest rank, and
// improves the result by local moves and swaps. Small problems, where the greedy result is often
// poor, are then solved by branch and bound.
//
// It returns an error if there are no ranks, a speed is not positive, or a micro-batch is excluded
// from every rank. An audit with no eligible rank is omitted.
func (w Work) Assign() (shards, audits [][]int, err error) {
	if len(w.Speeds) == 0 {
		return nil, nil, fmt.Errorf("assign %d micro-batches: found no ranks, want at least one", len(w.Costs))
	}

	assigned := newAssignment(w)
	for r, v := range w.Speeds {
		if !(v > 0) {
			return nil, nil, fmt.Errorf("assign %d micro-batches: rank %d has speed %v, want a positive one",
				len(w.Costs), r, v)
		}
		assigned.pace[r] = 1 / v
	}

	longestFirst := make([]int, len(w.Costs))
	for i := range longestFirst {
		longestFirst[i] = i
	}

	sort.SliceStable(longestFirst, func(a, b int) bool { return w.Costs[longestFirst[a]] > w.Costs[longestFirst[b]] })
	for i := range w.Costs {
		if r, ok := w.Cached[i]; ok && !assigned.bars(i, r) {
			assigned.owner[i] = r
		} else if r, ok := w.InProgress[i]; ok && !assigned.bars(i, r) {
			assigned.owner[i] = r
			assigned.inProgress[r] += w.Costs[i]
			assigned.loads[r] += float64(w.Costs[i])
		}
	}

	for _, i := range longestFirst {
		if assigned.owner[i] < 0 { // Otherwise the micro-batch stays with its current rank.
			if err := assigned.place(task{micro: i}); err != nil {
				return nil, nil, err
			}
		}
		if w.Audited[i] && len(w.Speeds) > 1 {
			if err := assigned.place(task{micro: i, audit: true}); err != nil {
				return nil, nil, err
			}
		}
	}

	for assigned.improve() {
		// Each call applies one move or swap.
	}
	assigned.search()

	for _, i := range longestFirst {
		if w.Audited[i] && assigned.auditor[i] < 0 {
			_ = assigned.place(task{micro: i, audit: true}) // It may have moved to a class that has an auditor.
		}
	}

	assigned.measure(longestFirst)
	shards, audits = assigned.lists()
	return shards, audits, nil
}

func newAssignment(w Work) *assignment {
	d := &assignment{
		Work:       w,
		byRank:     make([][]task, len(w.Speeds)),
		inProgress: make([]int, len(w.Speeds)),
		loads:      make([]float64, len(w.Speeds)),
		pace:       make([]float64, len(w.Speeds)),
		owner:      make([]int, len(w.Costs)),
		auditor:    make([]int, len(w.Costs)),
	}

	for i := range w.Costs {
		d.owner[i] = -1
		d.auditor[i] = -1
	}
	return d
}

func (d *assignment) lists() (shards, audits [][]int) {
	shards = make([][]int, len(d.Speeds))
	audits = make([][]int, len(d.Speeds))
	for i, r := range d.owner {
		shards[r] = append(shards[r], i)
	}
	for i, r := range d.auditor {
		if r >= 0 {
			audits[r] = append(audits[r], i)
		}
	}
	return shards, audits
}

func (d *assignment) bars(micro, r int) bool { return d.Excluded != nil && d.Excluded(micro, r) }

// allows reports whether rank r may take a task. A rank never audits its own shard.
func (d *assignment) allows(p task, r int) bool {
	other := d.auditor[p.micro]
	if p.audit {
		other = d.owner[p.micro]
	}
	return other != r && !d.bars(p.micro, r) && (other < 0 || d.sameClass(r, other))
}

func (d *assignment) sameClass(a, b int) bool {
	return d.Classes == nil || d.Classes[a] == d.Classes[b]
}

// end returns the finish time of rank r with additional work.
func (d *assignment) end(r, more int) float64 { return (d.loads[r] + float64(more)) * d.pace[r] }

func (d *assignment) add(p task, r int) {
	d.byRank[r] = append(d.byRank[r], p)
	d.loads[r] += float64(d.Costs[p.micro])
	if p.audit {
		d.auditor[p.micro] = r
	} else {
		d.owner[p.micro] = r
	}
}

func (d *assignment) remove(r, at int) task {
	p := d.byRank[r][at]
	d.byRank[r] = slices.Delete(d.byRank[r], at, at+1)
	d.loads[r] -= float64(d.Costs[p.micro])
	return p
}

// place assigns a task to the rank that would finish it earliest.
func (d *assignment) place(p task) error {
	best := -1
	end := math.Inf(1)
	cost := float64(d.Costs[p.micro])
	pace := d.pace[:len(d.loads)]
	for r, load := range d.loads {
		if e := (load + cost) * pace[r]; e < end && d.allows(p, r) {
			best = r
			end = e
		}
	}

	switch {
	case best >= 0:
		d.add(p, best)
	case !p.audit:
		return fmt.Errorf("assign micro-batch %d: none of %d ranks may have it", p.micro, len(d.byRank))
	}

	return nil
}

// improve applies the move or swap that most reduces the makespan, and reports whether there was
// one.
func (d *assignment) improve() bool {
	slowest := 0
	makespan := d.end(0, 0)
	for r := range d.byRank {
		if e := d.end(r, 0); e > makespan {
			slowest = r
			makespan = e
		}
	}

	// The best exchange so far moves the slowest rank's task givenTask to targetRank, in return for
	// takenTask, or for none if that is -1.
	best := makespan
	targetRank := -1
	givenTask := 0
	takenTask := -1

	for i, p := range d.byRank[slowest] {
		cost := d.Costs[p.micro]
		for r := range d.byRank {
			d.trials++
			if d.trials > maxTrials {
				return false
			}
			if r == slowest || !d.allows(p, r) {
				continue
			}

			if e := max(d.end(r, cost), d.end(slowest, -cost)); e < best {
				best = e
				targetRank = r
				givenTask = i
				takenTask = -1
			}

			for j, q := range d.byRank[r] {
				otherCost := d.Costs[q.micro]
				d.trials++
				e := max(d.end(r, cost-otherCost), d.end(slowest, otherCost-cost))
				if e < best && q.micro != p.micro && d.allows(q, slowest) {
					best = e
					targetRank = r
					givenTask = i
					takenTask = j
				}
			}
		}
	}

	if targetRank < 0 || best >= makespan*(1-1e-9) {
		return false
	}

	p := d.remove(slowest, givenTask)
	if takenTask >= 0 {
		taken := d.remove(targetRank, takenTask)
		d.add(taken, slowest)
	}

	d.add(p, targetRank)
	return true
}

// measure assigns the shortest eligible audit to each idle rank that needs a speed measurement.
func (d *assignment) measure(longestFirst []int) {
	for r := range d.byRank {
		if !d.Measured[r] || len(d.byRank[r]) > 0 || d.inProgress[r] > 0 {
			continue
		}
		for _, i := range slices.Backward(longestFirst) {
			if d.auditor[i] < 0 && d.owner[i] != r && !d.bars(i, r) {
				d.add(task{micro: i, audit: true}, r)
				break
			}
		}
	}
}

// Package steptime models the duration of a training step, and chooses the workers and the
// all-reduce algorithm that minimize it. It is pure: all measurements are arguments.
//
// A step takes the time until the last worker has computed its micro-batches, plus the all-reduce.
// Commits overlap with the next step, so they are not modeled. The choices affect only the speed of
// a job, and never its result.
package steptime

import (
	"container/heap"
	"fmt"
	"math"
	"time"
)

// Algorithm names an allreduce.Algorithm.
type Algorithm string

// The all-reduce algorithms.
const (
	Ring   Algorithm = "ring"
	Direct Algorithm = "direct"
)

const (
	// messageTime is the CPU time to send one all-reduce message and receive another.
	messageTime = 50 * time.Microsecond
	// networkMargin is the fraction that is added to the time of an all-reduce when groups are
	// compared. Links are described by their best measurements, and the gain from another worker is
	// overestimated if micro-batches are unequal, so a close call would otherwise favor a slow link.
	networkMargin = 0.2
)

// Job describes the work in a step.
type Job struct {
	MicroBatches int // The number of micro-batches to compute.
	GradientSize int // The bytes of the vector that is all-reduced, in its encoding.
	// MinWorkers is the size of the smallest group that Choose may return.
	MinWorkers int
	// Algorithm, if not empty, is the only algorithm that may be used.
	Algorithm Algorithm
}

// Link describes a worker's connection to its peers. The zero value is infinitely fast.
type Link struct {
	RoundTrip time.Duration
	Up, Down  float64 // The bandwidths in bytes per second, or 0 if they are unlimited.
}

func (l Link) String() string {
	return fmt.Sprintf("%.1f ms round trip, %.1f Mbit/s up, %.1f Mbit/s down",
		1e3*l.RoundTrip.Seconds(), 8*l.Up/1e6, 8*l.Down/1e6)
}

// Worker describes a worker's performance.
type Worker struct {
	MicroBatch time.Duration // The time to compute one micro-batch.
	Link       Link
	Required   bool // Choose must include this worker.
}

// Estimate is the predicted duration of a step.
type Estimate struct {
	Algorithm Algorithm
	Compute   time.Duration // The time until the last worker has computed its micro-batches.
	AllReduce time.Duration
}

// Step returns the duration of the whole step.
func (e Estimate) Step() time.Duration { return e.Compute + e.AllReduce }

// cost returns the duration by which groups are compared.
func (e Estimate) cost() time.Duration {
	return e.Step() + time.Duration(networkMargin*float64(e.AllReduce))
}

// Predict estimates a step of a group, which must not be empty, with the given algorithm.
func Predict(job Job, group []Worker, algorithm Algorithm) Estimate {
	_, compute := divide(job.MicroBatches, group)
	return Estimate{algorithm, compute, AllReduceTime(job.GradientSize, group, algorithm)}
}

// AllReduceTime estimates the all-reduce of a vector of the given size in bytes.
//
// With either algorithm, each of n workers sends and receives 2(n-1) messages of 1/n of the vector,
// so the lowest bandwidth sets the transfer time. They differ in latency: a chunk crosses the
// network twice with Direct, and 2(n-1) times with Ring.
func AllReduceTime(size int, group []Worker, algorithm Algorithm) time.Duration {
	n := len(group)
	if n < 2 {
		return 0
	}

	laps := 2 * float64(n-1) / float64(n)
	bytes := allReduceBytes(size, n)
	var transfer, longestRoundTrip, lap time.Duration
	for i, w := range group {
		next := group[(i+1)%n]
		transfer = max(transfer, TransferTime(bytes, w.Link.Up), TransferTime(bytes, w.Link.Down))
		longestRoundTrip = max(longestRoundTrip, w.Link.RoundTrip)
		lap += max(w.Link.RoundTrip, next.Link.RoundTrip) / 2
	}

	latency := longestRoundTrip
	if algorithm == Ring {
		latency = time.Duration(laps * float64(lap))
	}
	return latency + transfer + time.Duration(2*(n-1))*messageTime
}

// allReduceBytes returns the bytes that each of n workers sends, and receives, in the all-reduce of
// a vector of the given size.
func allReduceBytes(size, n int) float64 {
	return 2 * float64(n-1) / float64(n) * float64(size)
}

// TransferTime returns the time to send bytes at a bandwidth of a [Link].
func TransferTime(bytes, bandwidth float64) time.Duration {
	if bandwidth == 0 {
		return 0
	}
	return time.Duration(bytes / bandwidth * float64(time.Second))
}

// divide assigns equal micro-batches so that the last worker finishes as early as possible. It
// returns each worker's count and that time.
func divide(microBatches int, group []Worker) (counts []int, makespan time.Duration) {
	pace := func(i int) time.Duration { return max(group[i].MicroBatch, 1) }
	var totalRate float64
	for i := range group {
		totalRate += 1 / float64(pace(i))
	}

	// Give each worker its proportional share, rounded down.
	counts = make([]int, len(group))
	queue := make(finishQueue, len(group))
	left := microBatches
	for i := range group {
		counts[i] = int(math.Floor(float64(microBatches) / float64(pace(i)) / totalRate))
		left -= counts[i]
		makespan = max(makespan, time.Duration(counts[i])*pace(i))
		queue[i] = finish{worker: i, at: time.Duration(counts[i]+1) * pace(i)}
	}

	// Give each remaining micro-batch to the worker that would finish it first.
	heap.Init(&queue)
	for range left {
		first := &queue[0]
		counts[first.worker]++
		makespan = max(makespan, first.at)
		first.at += pace(first.worker)
		heap.Fix(&queue, 0)
	}

	return counts, makespan
}

// finish is the time at which a worker would finish one more micro-batch.
type finish struct {
	worker int
	at     time.Duration
}

// finishQueue implements heap.Interface. Ties go to the earlier worker. Its length is fixed.
type finishQueue []finish

func (q finishQueue) Len() int { return len(q) }
func (q finishQueue) Less(i, j int) bool {
	return q[i].at < q[j].at || (q[i].at == q[j].at && q[i].worker < q[j].worker)
}
func (q finishQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q finishQueue) Push(any)      { panic("steptime: push to a finishQueue") }
func (q finishQueue) Pop() any      { panic("steptime: pop from a finishQueue") }

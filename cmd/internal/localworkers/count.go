package localworkers

import "github.com/dptune/dpt/model"

// Advice is the remedy to show while a job waits for its local workers.
const Advice = "the local workers rejoin by themselves; if this lasts, check the machine's memory and load"

// Machine describes what the local workers share.
type Machine struct {
	Cores  int
	Memory int64 // Memory is the number of available bytes.
}

// Demand describes what a job asks of its workers.
type Demand struct {
	MicroBatches int   // MicroBatches is the number of units of work in a step.
	Parameters   int64 // Parameters is the size of the backbone.
	FineTunes    bool  // FineTunes is set if the job trains the backbone itself.
}

// Count returns how many workers to start on the CPU. Each holds its own copy of the backbone, so a
// worker without a micro-batch would only take memory and threads from the others.
func (m Machine) Count(d Demand) int {
	fit := m.Memory / 4 * 3 / d.workerMemory() // The rest is for the coordinator and the data.
	useful := min(m.Cores/2, d.MicroBatches)   // Each worker gets at least two threads.
	return int(max(1, min(int64(useful), fit)))
}

// workerMemory estimates the bytes that one worker needs.
func (d Demand) workerMemory() int64 {
	const (
		frozen = 4 // A weight is a float32.
		// A trained weight has two more copies, a gradient in the engine, that of a micro-batch and the
		// mean, an exact sum of 16 bytes, and a trainer state of three values.
		trained = frozen + 2*4 + 3*4 + 16 + 3*4
	)
	if d.FineTunes {
		return trained*d.Parameters + model.DefaultMaxMemory
	}
	return frozen*d.Parameters + model.DefaultMaxMemory
}

// threadsOf returns the threads of worker i of n. The shares differ by at most one, and add up to
// all cores unless there are more workers than cores.
func threadsOf(i, n, cores int) int {
	threads := cores / n
	if i < cores%n {
		threads++
	}
	return max(1, threads)
}

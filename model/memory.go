package model

import (
	"errors"
	"fmt"
)

// boundMemory waits for the weights to reach the device. Unless Options.MaxMemory is set, it then
// derives the memory limit from the device's free memory.
func (b *Backbone) boundMemory() error {
	if err := b.device.Synchronize(); err != nil {
		return fmt.Errorf("load weights: %w", err)
	}
	if b.opt.MaxMemory > 0 {
		return nil
	}

	free, _, err := b.device.Memory()
	if err != nil {
		return err
	}

	b.net.SetMaxElems(max(usableElems(free), 1))
	return nil
}

// ReleaseMemory frees what earlier calls have kept besides the frozen weights, including the weights of
// SetWeights. Fine-tuning has an engine of its own, and neither engine can reclaim the other's memory.
func (b *Backbone) ReleaseMemory() {
	_ = b.full.close() // A failed device also fails the next call.
	b.full = nil
	b.fullWeights = nil
	b.spareGrads = nil
	b.net.ReleaseMemory()
}

// usableElems returns how many activation elements may occupy a device's free bytes.
func usableElems(free int64) int { return int(float64(free) * freeShare / 4) }

// workload is a kind of call. Each kind fills other workspaces: training saves activations, and
// inference has a KV cache.
type workload int

const (
	training workload = iota
	inference
)

// withinMemory calls f, and retries with smaller passes while the device runs out of memory. The
// pass size does not affect results.
func (b *Backbone) withinMemory(kind workload, f func() error) error {
	if b.device == nil {
		return f()
	}

	b.enlargePasses() // This precedes the release, after which the current limit would count as free.

	// Each workspace keeps its peak, so the two workloads together would take twice the limit.
	if kind != b.workload {
		b.net.ReleaseMemory()
		b.workload = kind
	}

	err := f()
	shortage := err
	limit := b.net.MaxElems()
	for errors.Is(err, ErrOutOfMemory) && b.net.HalveMaxElems() {
		b.net.ReleaseMemory()
		err = f()
	}
	if b.net.MaxElems() < limit {
		b.opt.logger().Warn("using smaller passes until the GPU has more free memory; results are unaffected",
			"limit_mib", mebibytes(b.net.MaxElems()), "reason", shortage)
	}
	return err
}

// enlargePasses raises a reduced limit if the free memory allows at least twice as much. Anything
// less may only be what the reduction itself has freed, and the next call would fail again.
func (b *Backbone) enlargePasses() {
	limit := b.net.MaxElems()
	if limit == b.maxElems {
		return
	}
	free, _, err := b.device.Memory()
	if err != nil {
		return // The call reports the device's failure.
	}

	if usableElems(free) >= min(limit, b.maxElems-limit) {
		b.net.SetMaxElems(min(limit+usableElems(free), b.maxElems))
		b.opt.logger().Info("the GPU has free memory again; using larger passes",
			"limit_mib", mebibytes(b.net.MaxElems()))
	}
}

func mebibytes(elems int) int { return 4 * elems >> 20 }

// DeviceMemory returns the GPU memory used by all processes, in bytes, or 0 on a CPU.
func (b *Backbone) DeviceMemory() int64 {
	if b.device == nil {
		return 0
	}
	free, total, err := b.device.Memory()
	if err != nil {
		return 0
	}
	return total - free
}

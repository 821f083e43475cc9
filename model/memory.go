package model

import (
	"errors"
	"fmt"

	"github.com/dptune/dpt/model/engine"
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

	b.net.SetMaxElems(int(max(float64(free)*freeShare/4, 1)))
	return nil
}

// withinMemory calls f, and retries with smaller passes while the device runs out of memory. The
// pass size does not affect results.
func (b *Backbone) withinMemory(f func() error) error {
	for {
		err := f()
		if !errors.Is(err, engine.ErrOutOfMemory) {
			return err
		}
		if halved := b.net.HalveMaxElems(); !halved {
			return err
		}
	}
}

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

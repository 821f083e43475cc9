//go:build gpu && cgo

package cuda

import (
	"errors"
	"fmt"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
)

// AnyGPU selects the first GPU with at least half of its memory free.
const AnyGPU = -1

// Count returns the number of GPUs. It does not open them.
func Count() (int, error) { return driver.Count() }

// openDevice opens the GPU that Options.GPU names.
func openDevice(gpu int) (*driver.Device, error) {
	if gpu != AnyGPU {
		return driver.Open(gpu)
	}

	n, err := driver.Count()
	if err != nil {
		return nil, err
	}
	if n == 0 {
		return nil, fmt.Errorf("found %w", engine.ErrNoGPU)
	}

	var why error
	for i := range n {
		dev, err := driver.Open(i)
		if err == nil {
			err = checkFree(i, dev)
			if err == nil {
				return dev, nil
			}
			_ = dev.Close() // Report why the GPU was skipped instead.
		}
		if why == nil || errors.Is(why, engine.ErrNoGPU) {
			why = err
		}
	}

	if n > 1 {
		why = fmt.Errorf("none of %d GPUs is free: %w", n, why)
	}
	return nil, why
}

// checkFree returns an error if other processes hold most of the GPU's memory.
func checkFree(i int, dev *driver.Device) error {
	free, total, err := dev.Free()
	if err != nil {
		return err
	}
	if free < total/2 {
		return fmt.Errorf("GPU %d (%s) has %d of its %d MiB of memory free, want half; select GPU %[1]d explicitly "+
			"to use it anyway", i, dev.Info().Name, free>>20, total>>20)
	}
	return nil
}

// Memory implements engine.Accelerator.
func (e *Engine) Memory() (free, total int64, err error) { return e.dev.Free() }

// Failed implements engine.Accelerator.
func (e *Engine) Failed() bool { return e.dev.Err() != nil }

// Synchronize implements engine.Accelerator.
func (e *Engine) Synchronize() error { return e.dev.Synchronize() }

package localworkers

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestPoolStartsAWorkerAgainOnlyAfterItsExit(t *testing.T) {
	var starts atomic.Int32
	crash := make(chan error)
	pool := NewPool(t.Context(), 1, func(ctx context.Context, _ int, _ string) error {
		starts.Add(1)
		select {
		case err := <-crash:
			return err
		case <-ctx.Done():
			return nil
		}
	})

	ended, end := context.WithCancel(t.Context())
	end()
	for range 3 {
		assert.NoError(t, pool.Run(ended, 0, ""))
	}

	killed := errors.New("killed")
	crash <- killed
	assert.ErrorIs(t, pool.Run(t.Context(), 0, ""), killed)
	assert.EqualValues(t, 1, starts.Load())

	assert.NoError(t, pool.Run(ended, 0, ""))
	pool.Close()
	assert.EqualValues(t, 2, starts.Load())
}

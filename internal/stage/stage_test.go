package stage

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSleepAdvancesEverySecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		before := Advances()
		require.NoError(t, Sleep(t.Context(), 2500*time.Millisecond))
		assert.Equal(t, 2500*time.Millisecond, time.Since(began))
		assert.Equal(t, before+3, Advances())
	})
}

func TestSleepEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	assert.ErrorIs(t, Sleep(ctx, time.Hour), context.Canceled)
}

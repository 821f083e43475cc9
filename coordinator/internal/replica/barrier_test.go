package replica

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A Barrier that began during the election can return after one that began in the new term. If it
// recorded its own term, ConfirmLeadership would wait forever.
func TestLateBarrierKeepsTheNewerTerm(t *testing.T) {
	n, err := Open(t.TempDir(), Storage{}, nil, 0, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer n.Close()
	require.True(t, <-n.Leadership())

	newer := n.Term() + 1
	n.caughtUp.Store(newer)
	require.NoError(t, n.Barrier())
	assert.Equal(t, newer, n.caughtUp.Load())
}

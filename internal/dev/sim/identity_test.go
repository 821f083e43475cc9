package sim

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// When a member's session ends and too few workers remain for another generation, the others still
// close their group, so that a revoked worker keeps no stream to them.
func TestGroupClosesWithoutSuccessor(t *testing.T) {
	options := Options{Data: dataDir(), Log: true}
	synctest.Test(t, func(t *testing.T) {
		// A Byzantine plan needs two workers for a generation.
		w := newWorld(Plan{Replicas: 1, Workers: 2, CommitEvery: 1, Byzantine: Impersonation}, options, t.TempDir())
		var err error
		w.dim, w.model, err = embedded()
		require.NoError(t, err)
		defer w.shutDown()
		trace := func() string {
			w.mu.Lock()
			defer w.mu.Unlock()
			return strings.Join(w.report.Trace, "\n")
		}

		for _, name := range []string{"c1", "w1", "w2"} {
			w.start(name)
		}
		for !strings.Contains(trace(), "commits step 1 ") {
			require.Less(t, w.now(), time.Minute, trace())
			time.Sleep(10 * time.Millisecond)
		}

		w.net.changeLinks("w2", "c1", false, func(l *link) { l.holds++ })
		w.net.disconnect("w2", "c1")
		time.Sleep(5 * time.Second)
		assert.Contains(t, trace(), "w1.1 DEBUG generation closed by the coordinator")
	})
}

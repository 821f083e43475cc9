package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestOnlyALongWaitExplainsFailedAppends(t *testing.T) {
	const term, heartbeat, heartbeatsPerAppend = 2, 100 * time.Millisecond, 50
	for busyHeartbeats, wantCutOff := range map[int]bool{0: true, 1: true, 5: true, 20: false, 50: false} {
		synctest.Test(t, func(t *testing.T) {
			book := newPeerBook(nil)
			for range 5 {
				for i := range heartbeatsPerAppend {
					book.recordHeartbeat("b", term, i < busyHeartbeats, time.Second)
					time.Sleep(heartbeat)
				}
				book.recordAppend("b", term, true)
			}
			assert.Equal(t, wantCutOff, book.get("b").failedAppends.persist(term), "%d busy", busyHeartbeats)
		})
	}
}

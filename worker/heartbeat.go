package worker

import (
	"context"
	"fmt"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/sysmem"
)

const (
	// defaultHeartbeat is the heartbeat interval if the coordinator leaves it unset.
	defaultHeartbeat = time.Second
	// maxHeartbeat and maxSilence limit the interval and the timeout that a coordinator may
	// request.
	maxHeartbeat = time.Hour
	maxSilence   = missedHeartbeats * maxHeartbeat
	// missedHeartbeats is the default timeout, in intervals.
	missedHeartbeats = 5
	// receivingInterval is the heartbeat interval while a large message arrives. It is shorter than
	// the time after which the leader may consider a worker late.
	receivingInterval = 400 * time.Millisecond
)

// heartbeatsOf returns the validated heartbeat interval and timeout from a Welcome or Idle message.
func heartbeatsOf(
	welcome *coordpb.Welcome, idle *coordpb.Idle,
) (interval, timeout time.Duration, err error) {
	intervalMs := welcome.GetHeartbeatIntervalMs()
	timeoutMs := welcome.GetHeartbeatTimeoutMs()
	if idle != nil {
		intervalMs = idle.HeartbeatIntervalMs
		timeoutMs = idle.HeartbeatTimeoutMs
	}

	if intervalMs > maxHeartbeat.Milliseconds() {
		return 0, 0, fmt.Errorf("heartbeats every %d ms, want at most %d", intervalMs, maxHeartbeat.Milliseconds())
	}

	interval = defaultHeartbeat
	if intervalMs > 0 {
		interval = time.Duration(intervalMs) * time.Millisecond
	}
	if timeoutMs == 0 {
		return interval, missedHeartbeats * interval, nil
	}
	if timeoutMs <= interval.Milliseconds() || timeoutMs > maxSilence.Milliseconds() {
		return 0, 0, fmt.Errorf("heartbeat timeout of %d ms, want more than the interval of %d ms and at most %d",
			timeoutMs, interval.Milliseconds(), maxSilence.Milliseconds())
	}

	return interval, time.Duration(timeoutMs) * time.Millisecond, nil
}

// sendHeartbeats sends heartbeats until ctx is canceled, including during loading and computation.
func (s *session) sendHeartbeats(ctx context.Context, interval time.Duration) {
	t := time.NewTicker(interval)
	defer t.Stop()
	poll := time.NewTicker(receivingInterval)
	defer poll.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		case <-poll.C:
			if !s.incoming.isReceiving() {
				continue
			}
		}

		if err := s.sendHeartbeat(); err != nil {
			return // The reader reports stream errors.
		}
	}
}

// sendHeartbeat sends one heartbeat with the process's memory usage.
func (s *session) sendHeartbeat() error {
	beat := &coordpb.Heartbeat{Memory: sysmem.Resident(), Time: time.Now().UnixNano()}
	beat.Receiving = s.incoming.isReceiving()
	return s.send(&coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Heartbeat{Heartbeat: beat}})
}

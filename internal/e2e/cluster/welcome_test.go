package cluster

import (
	"context"
	"io"
	"testing"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// openSession connects as a worker named "other" once the coordinator accepts workers. It returns
// the stream and the first response.
func openSession(t *testing.T, addr string) (
	stream coordpb.Coordinator_SessionClient, first *coordpb.CoordinatorMessage,
) {
	t.Helper()
	conn := dial(t, addr)
	t.Cleanup(func() { conn.Close() })
	if err := retryWhileUnavailable(func() (err error) {
		stream, err = coordpb.NewCoordinatorClient(conn).Session(context.Background())
		if err != nil {
			return err
		}
		err = stream.Send(&coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Hello{Hello: &coordpb.Hello{
			Protocol: coordpb.ProtocolVersion,
			Version:  "test",
			WorkerId: "other",
			Addr:     "127.0.0.1:1",
			Host:     "host",
		}}})
		if err != nil && err != io.EOF { // After io.EOF, Recv returns the cause.
			return err
		}
		first, err = stream.Recv()
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return stream, first
}

// Both Welcome and Idle carry the heartbeat interval and timeout.
func TestFirstResponseHasHeartbeatSettings(t *testing.T) {
	job := startCoordinator(t, settings(), 1, t.TempDir(), "")
	_, m := openSession(t, job.addr)
	if w := m.GetWelcome(); w.GetHeartbeatIntervalMs() != 1000 || w.GetHeartbeatTimeoutMs() != 5000 {
		t.Errorf("first answer %v, want a welcome with heartbeats of 1000 and 5000 ms", m)
	}
	queue := startQueue(t, 1, t.TempDir(), "")
	_, m = openSession(t, queue.addr)
	if i := m.GetIdle(); i.GetHeartbeatIntervalMs() != 1000 || i.GetHeartbeatTimeoutMs() != 5000 {
		t.Errorf("first answer %v, want an idle with heartbeats of 1000 and 5000 ms", m)
	}
}

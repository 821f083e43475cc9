package cluster

import (
	"context"
	"io"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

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

	err := retryWhileUnavailable(func() (err error) {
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
	})
	require.NoError(t, err)
	return stream, first
}

// Both Welcome and Idle carry the heartbeat interval and timeout.
func TestFirstResponseHasHeartbeatSettings(t *testing.T) {
	job := startCoordinator(t, settings(), 1, t.TempDir(), "")
	awaitFile(t, filepath.Join(job.out, "job.json")) // Until then, the job is loading.
	_, m := openSession(t, job.addr)
	w := m.GetWelcome()
	assert.Equalf(t, int64(1000), w.GetHeartbeatIntervalMs(), "first answer %v", m)
	assert.Equalf(t, int64(5000), w.GetHeartbeatTimeoutMs(), "first answer %v", m)

	hold, release := holdLoading()
	defer release()
	loading := startCoordinatorWith(t, settings(), 1, t.TempDir(), "", hold)
	_, m = openSession(t, loading.addr)
	i := m.GetIdle()
	assert.Equalf(t, int64(1000), i.GetHeartbeatIntervalMs(), "first answer %v", m)
	assert.Equalf(t, int64(5000), i.GetHeartbeatTimeoutMs(), "first answer %v", m)
}

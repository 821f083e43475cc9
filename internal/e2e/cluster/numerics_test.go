package cluster

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
)

// A worker with different numerics is warned, and then rejected when the job starts.
func TestWorkerOfOtherNumericsIsRefused(t *testing.T) {
	c := startCoordinatorWith(t, settings(), 2, t.TempDir(), "", func(cfg *coordinator.Config) {
		cfg.HeartbeatTimeout = 2 * time.Minute // the session below sends no heartbeats
	})
	c.startWorker("first", nil)
	c.awaitLog("worker joined")

	stream, welcome := openSession(t, c.addr)
	if err := stream.Send(&coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Ready{Ready: &coordpb.Ready{
		JobId:       welcome.GetWelcome().GetJobId(),
		ModelDigest: welcome.GetWelcome().GetModelDigest(),
		Engine:      "abacus",
		Numerics:    "abacus/decimal",
	}}}); err != nil {
		t.Fatal(err)
	}
	m, err := stream.Recv()
	for err == nil && m.GetNotice() == nil {
		m, err = stream.Recv()
	}
	if err != nil || !contains(errors.New(m.GetNotice().GetText()), `"abacus/decimal"`, `worker first with "`) {
		t.Errorf("the worker received %v, %v; want both numerics classes named", m, err)
	}
	c.startWorker("second", nil)
	for err == nil {
		_, err = stream.Recv()
	}
	if status.Code(err) != codes.FailedPrecondition || !contains(err, `"abacus/decimal"`, `the job with "`) {
		t.Errorf("refused with %v, want both numerics named", err)
	}
	c.finish()
}

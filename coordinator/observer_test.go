package coordinator

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/jobtest"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/worker"
)

func TestBlockedEventLoopIsReported(t *testing.T) {
	testutil.Watchdog(t)
	defer func(old time.Duration) { maxStall = old }(maxStall)
	maxStall = time.Second
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()

	opened := make(chan func() ReplicaState, 1)
	blocked := make(chan struct{})
	resume := make(chan struct{})
	block := sync.OnceFunc(func() { close(blocked); <-resume })
	unblock := sync.OnceFunc(func() { close(resume) })
	defer unblock()

	cfg := Config{Settings: jobtest.Settings(), Listener: testutil.Listen(t), Out: t.TempDir(), Observer: Observer{
		Opened:            func(state func() ReplicaState) { opened <- state },
		GenerationStarted: func(ids.Generation, int, ids.Step) { block() }, // This runs on the event loop.
	}}

	w := worker.Config{Coordinators: []string{cfg.Listener.Addr().String()}, Listener: testutil.Listen(t)}
	running.Go(func() { _, _ = Run(ctx, cfg) })
	running.Go(func() { _ = worker.Run(ctx, w) })
	state := <-opened
	<-blocked
	testutil.Eventually(t, "the stall is reported", func() bool { return state().Stalled != nil })
	unblock()
	testutil.Eventually(t, "the stall has ended", func() bool { return state().Stalled == nil })
}

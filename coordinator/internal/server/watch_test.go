package server

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// slowWatcher is a watcher that takes its time with each update.
type slowWatcher struct {
	grpc.ServerStream
	ctx  context.Context
	took time.Duration
}

func (w slowWatcher) Send(*coordpb.JobUpdate) error {
	select {
	case <-time.After(w.took):
		return nil
	case <-w.ctx.Done():
		return w.ctx.Err()
	}
}

func TestStalledWatcherIsDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancel(t.Context())
		if err := sendWithTimeout(slowWatcher{ctx: ctx, took: sendTimeout - 1}, nil); err != nil {
			t.Errorf("a slow watcher is cut off: %v", err)
		}
		err := sendWithTimeout(slowWatcher{ctx: ctx, took: time.Hour}, nil)
		if status.Code(err) != codes.ResourceExhausted {
			t.Errorf("a watcher that does not read: %v, want it cut off", err)
		}
		end()
	})
}

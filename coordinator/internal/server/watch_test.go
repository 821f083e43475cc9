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

// slowWatcher delays each update.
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
			t.Errorf("a slow watcher was disconnected: %v", err)
		}
		err := sendWithTimeout(slowWatcher{ctx: ctx, took: time.Hour}, nil)
		if status.Code(err) != codes.ResourceExhausted {
			t.Errorf("stalled watcher: got %v, want a disconnect", err)
		}
		end()
	})
}

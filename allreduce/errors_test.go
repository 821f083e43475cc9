package allreduce

import (
	"context"
	"errors"
	"testing"
)

// All members can tell a departure from a failure, whatever the text of the failure is.
func TestDepartureIsTyped(t *testing.T) {
	noLeaks(t)
	ctx := testContext(t)
	c := newCluster(t, 4, ringOnly)
	for generation, cause := range []error{context.Canceled, errors.New(context.Canceled.Error())} {
		groups := c.join(ctx, Generation(generation))
		stopped, stop := context.WithCancelCause(ctx)
		stop(cause)
		if err := groups[0].AllReduce(stopped, 1, NewAccumulator(5)); err == nil {
			t.Fatal("a canceled all-reduce succeeded")
		}
		left := cause == context.Canceled
		for i, r := range groups[1:] {
			<-r.life.Done()
			if err := r.firstError(nil); left && !errors.Is(err, ErrLeft) {
				t.Errorf("rank %d: got %v, want ErrLeft", i+1, err)
			}
		}
		abort := groups[0].abortFor(groups[0].firstError(nil))
		if got := abortOf(abort.status()); got != abort || errors.Is(got, ErrLeft) != left {
			t.Errorf("cause %#v: got the status %#v, want a departure: %v", cause, got, left)
		}
	}
}

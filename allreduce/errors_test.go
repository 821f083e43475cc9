package allreduce

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/allreduce/fixed"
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
		require.Error(t, groups[0].AllReduce(stopped, 1, fixed.NewAccumulator(5)), "a canceled all-reduce succeeded")

		left := cause == context.Canceled
		for i, r := range groups[1:] {
			<-r.life.Done()
			err := r.firstError(nil)
			if left {
				assert.ErrorIsf(t, err, ErrLeft, "rank %d", i+1)
			}
		}

		abort := groups[0].abortFor(groups[0].firstError(nil))
		got := abortOf(abort.status())
		assert.Equalf(t, abort, got, "cause %#v", cause)
		assert.Equalf(t, left, errors.Is(got, ErrLeft), "cause %#v", cause)
	}
}

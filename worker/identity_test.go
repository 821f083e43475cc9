package worker

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"google.golang.org/grpc/credentials"
)

type rotatingCredentials struct {
	credentials.TransportCredentials
	key atomic.Value
}

func (c *rotatingCredentials) Key() string { return c.key.Load().(string) }

func TestReplacedKeyEndsTheSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		creds := new(rotatingCredentials)
		creds.key.Store("old")
		session, abort := context.WithCancelCause(t.Context())
		defer watchKey(creds, abort)()

		time.Sleep(time.Minute)
		assert.NoError(t, session.Err())

		creds.key.Store("new")
		time.Sleep(2 * keyPoll)
		assert.ErrorIs(t, context.Cause(session), errKeyReplaced)
		assert.False(t, isPermanent(context.Cause(session)), "the worker must reconnect")
	})
}

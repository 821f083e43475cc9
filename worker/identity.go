package worker

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/credentials"
)

// keyPoll is how often a session checks whether the worker's key has been replaced.
const keyPoll = time.Second

// keyHolder is implemented by credentials that know the key of their certificate.
type keyHolder interface {
	// Key returns the digest of the key that the next connection will present, or "" without TLS.
	Key() string
}

var errKeyReplaced = errors.New("the key of this worker's certificate was replaced")

// watchKey ends a session when the key of its credentials changes, because the coordinator and the
// peers accept further connections only with the session's key. stop ends the watch.
func watchKey(c credentials.TransportCredentials, abort context.CancelCauseFunc) (stop func()) {
	holder, ok := c.(keyHolder)
	if !ok || holder.Key() == "" {
		return func() {}
	}

	key := holder.Key()
	stopping := make(chan struct{})
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for holder.Key() == key {
			select {
			case <-time.After(keyPoll):
			case <-stopping:
				return
			}
		}
		abort(errKeyReplaced)
	}()

	return func() {
		close(stopping)
		<-stopped
	}
}

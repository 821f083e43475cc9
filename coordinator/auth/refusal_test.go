package auth

import (
	"context"
	"fmt"
	"io"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
)

// A worker exits after repeated refusals, so a peer that is merely slow must not count as one.
func TestUnansweredHandshakeIsNoRefusal(t *testing.T) {
	for _, err := range []error{context.Canceled, context.DeadlineExceeded, os.ErrDeadlineExceeded, io.EOF} {
		assert.Nil(t, refusal("peer", fmt.Errorf("handshake: %w", err)), "%v", err)
	}
}

package client

import (
	"io"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/net/dial"
	"github.com/dptune/dpt/internal/testutil"
)

// Closing with unread data must give the peer EOF rather than a reset.
func TestLingering(t *testing.T) {
	l := testutil.Listen(t)
	ended := make(chan error, 1)
	go func() {
		c, err := l.Accept()
		if err != nil {
			ended <- err
			return
		}
		defer c.Close()

		if _, err := c.Write([]byte("ab")); err != nil {
			ended <- err
			return
		}

		_, err = c.Read(make([]byte, 1))
		ended <- err
	}()

	c, err := lingering(dial.Dialer{}.Dial)(t.Context(), l.Addr().String())
	require.NoError(t, err)
	_, err = io.ReadFull(c, make([]byte, 1))
	require.NoError(t, err)
	assert.NoError(t, c.Close())
	assert.ErrorIs(t, <-ended, io.EOF, "the peer sees")
}

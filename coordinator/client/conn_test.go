package client

import (
	"errors"
	"io"
	"testing"

	"github.com/dptune/dpt/internal/dial"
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
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	if err := <-ended; !errors.Is(err, io.EOF) {
		t.Errorf("the peer sees %v, want %v", err, io.EOF)
	}
}

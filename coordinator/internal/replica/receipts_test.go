package replica

import (
	"io"
	"net"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const slowRequestBytes = 20 * receiptBytes

// exchangeSlowly sends a request over a connection without buffers, so that its write blocks. The receiver
// reads 4 KiB per second, and responds only if its limit allows the whole request.
func exchangeSlowly(t *testing.T, limit int) (string, error) {
	t.Helper()
	near, far := net.Pipe()
	var receiver sync.WaitGroup
	defer receiver.Wait()
	defer near.Close()
	receiver.Go(func() {
		c := &raftConn{Conn: far, accepted: true}
		part := make([]byte, 4<<10)
		for range limit / len(part) {
			time.Sleep(time.Second)
			_, err := io.ReadFull(c, part)
			assert.NoError(t, err)
		}
		if limit == slowRequestBytes {
			_, err := io.WriteString(c, "done")
			assert.NoError(t, err)
		}
	})

	c := &progressConn{Conn: near}
	require.NoError(t, c.SetDeadline(time.Now().Add(ExchangeTimeout)))
	if _, err := c.Write(make([]byte, slowRequestBytes)); err != nil {
		return "", err
	}
	response := make([]byte, len("done"))
	_, err := io.ReadFull(c, response)
	return string(response), err
}

func TestReceiptsPostponeTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		response, err := exchangeSlowly(t, slowRequestBytes)
		require.NoError(t, err)
		assert.Equal(t, "done", response)
	})
}

func TestExchangeEndsWhenReceiptsStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := exchangeSlowly(t, 5*receiptBytes)
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		assert.Equal(t, 20*time.Second+receiptTimeout, time.Since(began))
	})
}

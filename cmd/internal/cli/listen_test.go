package cli

import (
	"strings"
	"testing"

	"github.com/dptune/dpt/internal/testutil"
)

func TestListenOnABusyPort(t *testing.T) {
	addr := testutil.Listen(t).Addr().String()
	_, err := Listen("http", addr)
	if err == nil || !strings.HasPrefix(err.Error(), "--http "+addr) || !strings.Contains(err.Error(), "another port") {
		t.Errorf("got %v, want an error that names the flag and suggests another port", err)
	}
}

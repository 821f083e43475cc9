package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

func TestListenOnABusyPort(t *testing.T) {
	addr := testutil.Listen(t).Addr().String()
	_, err := Listen("http", addr)
	require.Error(t, err)
	assert.Truef(t, strings.HasPrefix(err.Error(), "--http "+addr), "got %v", err)
	assert.ErrorContains(t, err, "another port", "want an error that names the flag and suggests another port")
}

package ids

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestParseDigest(t *testing.T) {
	d := Sum([]byte("x"))
	got, err := ParseDigest(d.String())
	require.NoError(t, err)
	assert.Equal(t, d, got)

	for _, bad := range []string{"", d.String()[2:], strings.ToUpper(d.String()), d.String() + ".tmp", "no digest"} {
		_, err := ParseDigest(bad)
		assert.Errorf(t, err, "%q was accepted as a digest", bad)
	}
}

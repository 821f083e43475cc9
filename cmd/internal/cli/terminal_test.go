package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestEscaped(t *testing.T) {
	const text = "\x1b]52;c;aWQK\a\r\u009b\x9b\u202e é\u200c日本\t\n"
	const want = `\u001b]52;c;aWQK\u0007\u000d\u009b` + "\ufffd" + `\u202e` + " é\u200c日本\t\n"
	for _, size := range []int{1, 2, len(text)} {
		var got strings.Builder
		w := Escaped(&got)
		for chunk := range slices.Chunk([]byte(text), size) {
			n, err := w.Write(chunk)
			require.Equal(t, len(chunk), n)
			require.NoError(t, err)
		}
		assert.Equalf(t, want, got.String(), "writes of %d bytes", size)
	}
}

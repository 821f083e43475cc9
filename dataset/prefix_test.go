package dataset

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestRepeatedPrefix(t *testing.T) {
	for _, c := range []struct {
		prefix, input string
		want          bool
	}{
		{"fix: ", "fix: it", true},
		{"fix: ", "fix:it", true},
		{"fix:\n", " fix: it", true},
		{"fix: ", "fix it", false},
		{"fix ", "fixed", false},
		{"", "fix", false},
	} {
		assert.Equal(t, c.want, Prefix(c.prefix).IsRepeatedIn(c.prefix+c.input), c)
	}
}

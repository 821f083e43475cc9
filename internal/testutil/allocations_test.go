package testutil

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

var allocated []byte

func TestAllocationsCountsOnlyThoseThatRecur(t *testing.T) {
	for name, c := range map[string]struct {
		inCall func(call int) int
		want   int
	}{
		"never":            {func(int) int { return 0 }, 0},
		"in every call":    {func(int) int { return 3 }, 3},
		"in every third":   {func(call int) int { return []int{5, 0, 0}[call%3] }, 1},
		"only early calls": {func(call int) int { return max(0, 10-call) }, 0},
	} {
		call := 0
		got := Allocations(func() {
			for range c.inCall(call) {
				allocated = make([]byte, 64)
			}
			call++
		})
		assert.Equal(t, c.want, got, name)
	}
}

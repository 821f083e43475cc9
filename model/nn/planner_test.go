package nn

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestPasses(t *testing.T) {
	for _, c := range []struct {
		sizes []int
		limit int
		ends  []int
	}{
		{[]int{1, 1, 1, 1, 1, 1, 1, 1}, 0, []int{8}},
		{[]int{1, 1, 1, 1, 1, 1, 1, 1}, 8, []int{8}},
		{[]int{1, 1, 1, 1, 1, 1, 1, 1}, 7, []int{4, 8}},
		{[]int{1, 1, 1, 1, 1, 1, 1}, 3, []int{3, 5, 7}},
		{[]int{9, 9, 9}, 1, []int{1, 2, 3}},
		{[]int{9, 1, 1, 9, 1}, 9, []int{1, 3, 4, 5}},
		{[]int{5, 4, 3, 2, 1}, 10, []int{2, 5}},
	} {
		plan := planner{limit: c.limit}
		var ends []int
		for lo := 0; lo < len(c.sizes); {
			lo = plan.passEnd(lo, len(c.sizes), func(i int) int { return c.sizes[i] })
			ends = append(ends, lo)
		}
		assert.Equalf(t, c.ends, ends, "%v within %d: passes end at", c.sizes, c.limit)
	}
}

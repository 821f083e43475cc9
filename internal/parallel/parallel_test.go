package parallel

import (
	"fmt"
	"runtime"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestForVisitsEachItemOnce(t *testing.T) {
	for parts := 1; parts <= 7; parts++ {
		visits := make([]int, 10)
		err := For(parts, len(visits), func(_, lo, hi int) error {
			for i := lo; i < hi; i++ {
				visits[i]++
			}
			return nil
		})
		require.NoError(t, err)
		assert.Equalf(t, slices.Repeat([]int{1}, 10), visits, "%d parts", parts)
	}
}

func TestForReturnsTheFirstError(t *testing.T) {
	err := For(4, 8, func(part, _, _ int) error {
		if part == 0 {
			return nil
		}
		return fmt.Errorf("part %d", part)
	})
	assert.EqualError(t, err, "part 1")
}

func TestParts(t *testing.T) {
	assert.Equal(t, 1, Parts(100, minElements), "little work")
	assert.Equal(t, 1, Parts(1, 1<<30), "one item")
	assert.Equal(t, 1, Parts(0, 0), "no items")
	assert.Equal(t, runtime.GOMAXPROCS(0), Parts(1<<30, 1<<30), "much work")
}

func TestMap(t *testing.T) {
	square := func(i int) int { return i * i }
	assert.Empty(t, Map(0, square))
	assert.Equal(t, []int{0, 1, 4, 9, 16}, Map(5, square))
	assert.Panics(t, func() { Map(5, func(i int) int { return 1 / (i - 3) }) })
}

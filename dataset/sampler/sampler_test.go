package sampler

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSamplerVisitsAllOncePerEpoch(t *testing.T) {
	for _, c := range []struct{ examples, batch, micro int }{
		{1, 1, 1}, {10, 4, 2}, {10, 4, 3}, {12, 4, 4}, {7, 100, 3}, {100, 16, 5}, {3, 1, 8},
	} {
		s, err := New(c.examples, c.batch, c.micro, 5)
		require.NoError(t, err)
		var orders [][]int
		for epoch := range int64(3) {
			var order []int
			for i := range s.StepsPerEpoch() {
				e, micro := s.Step(epoch*s.StepsPerEpoch() + i)
				assert.Equalf(t, epoch, e, "%v: step %d belongs to epoch %d", c, i, e)

				size := 0
				for j, group := range micro {
					assert.NotEmptyf(t, group, "%v", c)
					assert.LessOrEqualf(t, len(group), c.micro, "%v", c)
					if j < len(micro)-1 {
						assert.GreaterOrEqualf(t, len(group), c.micro, "%v, want full ones except the last", c)
					}

					size += len(group)
					order = append(order, group...)
				}

				last := i == s.StepsPerEpoch()-1
				assert.LessOrEqualf(t, size, c.batch, "%v: step %d", c, i)
				if size < c.batch {
					assert.Truef(t, last, "%v: step %d", c, i)
				}
			}

			orders = append(orders, slices.Clone(order))
			slices.Sort(order)
			require.Lenf(t, order, c.examples, "%v: epoch %d", c, epoch)
			for i, example := range order {
				require.Equalf(t, i, example, "%v: epoch %d", c, epoch)
			}
		}

		if c.examples > 9 {
			assert.Falsef(t, slices.Equal(orders[0], orders[1]), "%v: two epochs have one order %v", c, orders)
			assert.Falsef(t, slices.Equal(orders[1], orders[2]), "%v: two epochs have one order %v", c, orders)
		}
	}
}

func TestSamplerIsPure(t *testing.T) {
	a, _ := New(10, 3, 2, 9)
	first := map[int64][][]int{}
	for step := range int64(20) {
		_, first[step] = a.Step(step)
	}

	b, _ := New(10, 3, 2, 9)
	for _, step := range []int64{19, 0, 7, 7, 12, 3, 19} {
		_, got := b.Step(step)
		assert.Emptyf(t, cmp.Diff(first[step], got, cmpopts.EquateEmpty()), "step %d is %v after others", step, got)
	}

	c, _ := New(10, 3, 2, 10)
	_, got := c.Step(0)
	assert.Falsef(t, slices.EqualFunc(got, first[0], slices.Equal), "two seeds produce the same first batch: %v", got)
}

// The data order for a seed must never change, because resumed jobs depend on it.
func TestSamplerBitsNeverChange(t *testing.T) {
	s, _ := New(10, 4, 2, 42)
	for step, want := range map[int64][][]int{
		0: {{7, 0}, {3, 2}},
		5: {{5, 2}},
	} {
		_, got := s.Step(step)
		assert.Emptyf(t, cmp.Diff(want, got, cmpopts.EquateEmpty()), "step %d", step)
	}
}

func TestSamplerRefuses(t *testing.T) {
	for _, c := range [][3]int{{0, 1, 1}, {1, 0, 1}, {1, 1, 0}, {-1, 1, 1}} {
		_, err := New(c[0], c[1], c[2], 0)
		assert.Errorf(t, err, "sampler of %v was accepted", c)
	}
	s, _ := New(1, 1, 1, 0)
	defer func() {
		assert.NotNil(t, recover(), "step -1 returned")
	}()
	s.Step(-1)
}

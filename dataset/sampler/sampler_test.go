package sampler

import (
	"slices"
	"testing"
)

func TestSamplerVisitsAllOncePerEpoch(t *testing.T) {
	for _, c := range []struct{ examples, batch, micro int }{
		{1, 1, 1}, {10, 4, 2}, {10, 4, 3}, {12, 4, 4}, {7, 100, 3}, {100, 16, 5}, {3, 1, 8},
	} {
		s, err := New(c.examples, c.batch, c.micro, 5)
		if err != nil {
			t.Fatal(err)
		}
		var orders [][]int
		for epoch := range int64(3) {
			var order []int
			for i := range s.StepsPerEpoch() {
				e, micro := s.Step(epoch*s.StepsPerEpoch() + i)
				if e != epoch {
					t.Errorf("%v: step %d belongs to epoch %d, want %d", c, i, e, epoch)
				}
				size := 0
				for j, group := range micro {
					if len(group) == 0 || len(group) > c.micro || j < len(micro)-1 && len(group) < c.micro {
						t.Errorf("%v: micro-batches are %v, want full ones except the last", c, micro)
					}
					size += len(group)
					order = append(order, group...)
				}
				if last := i == s.StepsPerEpoch()-1; size > c.batch || size < c.batch && !last {
					t.Errorf("%v: step %d has %d examples, want %d unless it is the epoch's last", c, i, size, c.batch)
				}
			}
			orders = append(orders, slices.Clone(order))
			slices.Sort(order)
			for i, j := range order {
				if i != j || len(order) != c.examples {
					t.Fatalf("%v: epoch %d visits %v, want each of %d examples once", c, epoch, order, c.examples)
				}
			}
		}
		if c.examples > 9 && (slices.Equal(orders[0], orders[1]) || slices.Equal(orders[1], orders[2])) {
			t.Errorf("%v: two epochs have one order %v", c, orders)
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
		if !slices.EqualFunc(got, first[step], slices.Equal) {
			t.Errorf("step %d is %v after others, want %v", step, got, first[step])
		}
	}
	c, _ := New(10, 3, 2, 10)
	if _, got := c.Step(0); slices.EqualFunc(got, first[0], slices.Equal) {
		t.Errorf("two seeds produce the same first batch: %v", got)
	}
}

// The data order for a seed must never change, because resumed jobs depend on it.
func TestSamplerBitsNeverChange(t *testing.T) {
	s, _ := New(10, 4, 2, 42)
	for step, want := range map[int64][][]int{
		0: {{7, 0}, {3, 2}},
		5: {{5, 2}},
	} {
		if _, got := s.Step(step); !slices.EqualFunc(got, want, slices.Equal) {
			t.Errorf("step %d is %v, want %v", step, got, want)
		}
	}
}

func TestSamplerRefuses(t *testing.T) {
	for _, c := range [][3]int{{0, 1, 1}, {1, 0, 1}, {1, 1, 0}, {-1, 1, 1}} {
		if _, err := New(c[0], c[1], c[2], 0); err == nil {
			t.Errorf("sampler of %v was accepted, want an error", c)
		}
	}
	s, _ := New(1, 1, 1, 0)
	defer func() {
		if recover() == nil {
			t.Error("step -1 returned, want a panic")
		}
	}()
	s.Step(-1)
}

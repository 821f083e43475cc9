package allreduce

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/allreduce/fixed"
)

// A member that stalls before or after joining is identified as the awaited peer with the fewest
// hops.
func TestAwaitedMember(t *testing.T) {
	forEachSchedule(t, func(t *testing.T, config func(*Config)) {
		quickly := func(c *Config) {
			c.linger = time.Millisecond
			if config != nil {
				config(c)
			}
		}
		for _, size := range []int{2, 3, 5} {
			for silent := range size {
				for _, joins := range []bool{true, false} {
					awaitedMember(t, newCluster(t, size, quickly), silent, joins)
				}
			}
		}
	})
}

func awaitedMember(t *testing.T, c *cluster, silent int, joins bool) {
	t.Helper()
	size := len(c.nodes)
	ctx, cancel := context.WithCancel(testContext(t))
	ended := make(chan []error, 1)
	go func() {
		ended <- concurrently(size, func(i int) error {
			if i == silent && !joins {
				return nil
			}
			r, err := c.nodes[i].Join(ctx, testJob, 3, Rank(i), c.members, AlgorithmDirect)
			if err != nil || i == silent {
				return err
			}
			return r.AllReduce(ctx, 5, fixed.NewAccumulator(40))
		})
	}()

	eventually(t, "the silent member is found", func() bool {
		var who []string
		least := -1
		for i, n := range c.nodes {
			peer, hops := n.Awaited(testJob, 3)
			if i == silent {
				continue
			}
			if peer == nil {
				return false
			}

			if least < 0 || hops < least {
				who = nil
				least = hops
			}
			if hops == least {
				who = append(who, peer.ID)
			}
		}

		for _, id := range who {
			if id != c.members[silent].ID {
				return false
			}
		}
		return true
	})

	peer, _ := c.nodes[0].Awaited(testJob, 2)
	assert.Nil(t, peer, "of another generation")

	cancel()
	for i, err := range <-ended {
		if i != silent && err == nil {
			assert.Fail(t, fmt.Sprintf("rank %d of %d has a sum without rank %d", i, size, silent))
		} else if err != nil && !errors.Is(err, context.Canceled) {
			assert.ErrorAs(t, err, new(*PeerError))
		}
	}
}

package allreduce_test

import (
	"context"
	"fmt"
	"log"
	"net"
	"sync"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/allreduce/fixed"
)

// Four members sum the gradients of four micro-batches. The float32 1e-8 is lost when it is added
// to 1 in floating point; here every sum is exact, so the result does not depend on which member
// computed what.
func Example() {
	gradients := [][]float32{{1, 1e-8}, {1e-8, -1}, {-1, 1}, {1e-8, 1e-8}}
	ctx := context.Background()

	// All members listen before they join, because joining requires every address.
	var nodes []*allreduce.Node
	var members []allreduce.Member
	for rank := range gradients {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			log.Fatal(err)
		}
		node, err := allreduce.NewNode(allreduce.Config{Listener: listener})
		if err != nil {
			log.Fatal(err)
		}
		defer node.Close()
		nodes = append(nodes, node)
		members = append(members, allreduce.Member{ID: fmt.Sprint("worker-", rank), Addr: node.Addr()})
	}

	// In production, each member runs the following in its own process.
	sums := make([]*fixed.Accumulator, len(gradients))
	var wg sync.WaitGroup
	for rank, gradient := range gradients {
		wg.Go(func() {
			group, err := nodes[rank].Join(ctx, "job", 1, allreduce.Rank(rank), members, allreduce.AlgorithmRing)
			if err != nil {
				log.Fatal(err)
			}
			defer group.Close()

			sum := fixed.NewAccumulator(len(gradient))
			if err := sum.Add(0, gradient, fixed.Limit(len(gradients))); err != nil {
				log.Fatal(err)
			}
			if err := group.AllReduce(ctx, 1, sum); err != nil {
				log.Fatal(err)
			}
			sums[rank] = sum
		})
	}

	wg.Wait()

	for rank, sum := range sums {
		fmt.Printf("rank %d: %.6g %.6g, identical to rank 0: %v\n",
			rank, sum.Float64(0), sum.Float64(1), sum.Equal(sums[0]))
	}
	// Output:
	// rank 0: 2e-08 2e-08, identical to rank 0: true
	// rank 1: 2e-08 2e-08, identical to rank 0: true
	// rank 2: 2e-08 2e-08, identical to rank 0: true
	// rank 3: 2e-08 2e-08, identical to rank 0: true
}

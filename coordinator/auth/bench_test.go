package auth

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/allreduce/fixed"
	"github.com/dptune/dpt/internal/testutil"
)

// benchConfs returns a plaintext and a TLS transport.
func benchConfs(b *testing.B) map[string]*Transport {
	ca := newCA(b, "ca")
	var log LogBuffer
	return map[string]*Transport{
		"plain": Plain(slog.New(slog.DiscardHandler)),
		"tls":   open(b, files(b, newLeaf(b, ca, "a", start), ca), newClock(), &log),
	}
}

// BenchmarkConnect measures a loopback connection up to the server's first byte.
func BenchmarkConnect(b *testing.B) {
	for name, conf := range benchConfs(b) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				m, _ := connect(b, conf, conf)
				require.NoError(b, m.client)
			}
		})
	}
}

// BenchmarkAllReduce reduces a T5-Large prompt gradient among four in-process ranks.
func BenchmarkAllReduce(b *testing.B) {
	const members, length = 4, 11240 + 2
	for name, conf := range benchConfs(b) {
		b.Run(name, func(b *testing.B) {
			var nodes []*allreduce.Node
			var list []allreduce.Member
			for i := range members {
				server := conf.ServerCredentials("the all-reduce")
				client := conf.ClientCredentials("the all-reduce peer", true)
				node, err := allreduce.NewNode(allreduce.Config{
					Listener:      testutil.Listen(b),
					ServerOptions: []grpc.ServerOption{grpc.Creds(server)},
					DialOptions:   []grpc.DialOption{grpc.WithTransportCredentials(client)},
				})
				require.NoError(b, err)
				defer node.Close()
				nodes = append(nodes, node)
				list = append(list, allreduce.Member{ID: fmt.Sprint(i), Addr: node.Addr()})
			}

			groups := make([]*allreduce.Group, members)
			accs := make([]*fixed.Accumulator, members)
			each := func(do func(i int) error) {
				var wg sync.WaitGroup
				for i := range members {
					wg.Go(func() {
						assert.NoError(b, do(i))
					})
				}
				wg.Wait()
			}

			each(func(i int) (err error) {
				accs[i] = fixed.NewAccumulator(length)
				rank := allreduce.Rank(i)
				groups[i], err = nodes[i].Join(b.Context(), "bench", 1, rank, list, allreduce.AlgorithmDirect)
				return err
			})

			if b.Failed() {
				return
			}

			var times []time.Duration
			for step := allreduce.Step(1); b.Loop(); step++ {
				began := time.Now()
				each(func(i int) error { return groups[i].AllReduce(b.Context(), step, accs[i]) })
				times = append(times, time.Since(began))
			}

			slices.Sort(times)
			b.ReportMetric(times[len(times)/2].Seconds()*1e3, "p50-ms")
			b.ReportMetric(times[len(times)*99/100].Seconds()*1e3, "p99-ms")
		})
	}
}

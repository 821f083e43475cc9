// Package allreduce computes exact sums of vectors across processes.
//
// Each process has one [Node], which accepts and dials peer connections. A generation is a fixed
// membership: [Node.Join] turns a member list into a [Group], and [Group.AllReduce] replaces each
// member's [Accumulator] with the sum over all members.
//
//	node, err := allreduce.NewNode(allreduce.Config{Listener: lis})
//	group, err := node.Join(ctx, job, generation, rank, members, allreduce.AlgorithmRing)
//	acc.Reset()
//	err = acc.Add(0, gradient, allreduce.Limit(microBatches))
//	err = group.AllReduce(ctx, step, acc)
//
// # Determinism
//
// Elements are 128-bit fixed-point values with a unit of 2^-96. A float32 of magnitude 2^-73 or
// more converts exactly. Because integer addition is associative, the result is bitwise identical
// for any assignment of contributions to ranks and any summation order. [Limit] rules out overflow.
//
// A [Rounding] shrinks a large vector to a few bits per element. It rounds each contribution and
// the exact sum, so the result remains independent of the ranks.
//
// # Transport
//
// The ring algorithm takes 2(n-1) hops of one chunk, over one connection per member. The direct
// algorithm sends each chunk to the member that sums it, which takes two hops and suits networks
// with high latency. The caller chooses an [Algorithm], for example from the results of
// [Node.Measure]. The choice does not affect the result.
//
// A peer is reached through [Config.Relay] if the direct path refuses connections, drops large
// packets, or keeps breaking.
//
// A member keeps one unidirectional gRPC stream to each peer that it sends to. Messages carry the
// job, generation, step, pass, phase, hop and a checksum. A lossless encoding shrinks typical
// gradients to a third. The goroutine that reads a stream also adds and forwards, so a hop needs no
// goroutine handoff.
//
// # Failures
//
// A failure ends the group but not the node. The abort propagates to all members, which can then
// join a later generation. An error caused by a peer is a [*PeerError].
package allreduce

// Package allreduce computes exact sums of vectors across processes.
//
// Each process has one [Node], which accepts and dials peer connections. A generation is a fixed
// membership: [Node.Join] turns a member list into a [Group], and [Group.AllReduce] replaces each
// member's [fixed.Accumulator] with the sum over all members.
//
//	node, err := allreduce.NewNode(allreduce.Config{Listener: lis})
//	group, err := node.Join(ctx, job, generation, rank, members, allreduce.AlgorithmRing)
//	acc.Reset()
//	err = acc.Add(0, gradient, fixed.Limit(microBatches))
//	err = group.AllReduce(ctx, step, acc)
//
// # Determinism
//
// Sums are exact, so they depend on neither the ranks nor the order of the hops; see package fixed.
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

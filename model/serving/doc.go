// Package serving batches concurrent inference requests for many adapters on one frozen
// backbone:
//
//	b, err := serving.New(backbone, serving.Limits{}, nil)
//	defer b.Close()
//	p, err := serving.NewAdapter(file) // from adapter.Read
//	...
//	replies, err := b.Infer(ctx, serving.Query{Adapter: p, Source: ids, MaxNew: 10})
//
// Queries join and leave the batch after every step. Requests of similar cost take turns, and a
// light request preempts the step of a heavy one between layers.
//
// A reply is bitwise identical to running its query alone. Adapters are immutable, so replacing one
// does not affect queries in flight.
//
// This package works on token IDs. Package pipeline handles text, and package httpapi serves HTTP.
package serving

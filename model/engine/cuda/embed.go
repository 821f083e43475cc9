//go:build gpu && cgo

package cuda

import (
	"slices"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// A token ID is either a row of the embedding table or, if it is negative, the complement ^row of a
// row of the prompt. Valid IDs therefore range from minus the prompt's rows to the table's rows.

// EmbedForward implements engine.Engine.
func (e *moveOps) EmbedForward(dst engine.Tensor, t engine.Table, prompt engine.Tensor, ids engine.Index) {
	tokens := ids.(*index)
	check.EmbedForward(dst, t, prompt, tokens.ids)
	args := gatherArgs{dst: mat(dst), src: t.(*table).w, prompt: optional(prompt), rows: tokens.p}
	chunked(e.executor, "gather", args.dst.rows, args.dst.cols, args)
}

// sumGroupsArgs is the struct SumGroups of kernels/move.cu.
type sumGroupsArgs struct {
	sum, x        matrix
	groups, order driver.Pointer
	count         int32
}

// EmbedBackward implements engine.Engine. Many tokens can refer to the same prompt row. To add
// their gradients in a fixed order and without atomics, each thread sums one whole [tokenGroup].
func (e *moveOps) EmbedBackward(dprompt, dx engine.Tensor, ids engine.Index) {
	tokens := ids.(*index)
	args := sumGroupsArgs{
		sum:    mat(dprompt),
		x:      mat(dx),
		groups: tokens.groups,
		order:  tokens.order,
		count:  int32(tokens.groupCount),
	}

	check.EmbedBackward(dprompt, dx, tokens.ids)

	chunked(e.executor, "sum_groups", args.count, args.sum.cols, args)
}

// tokenGroup is the set of tokens that refer to one prompt row: those at the positions
// order[from:end] of a [tokenGrouping]. It is the struct Group of kernels/move.cu.
type tokenGroup struct{ promptRow, from, end int32 }

// tokenGrouping groups the tokens of an index by their prompt row. For the IDs {^1, 7, ^0, ^1}:
//
//	order  = {2, 0, 3}
//	groups = {{promptRow: 0, from: 0, end: 1}, {promptRow: 1, from: 1, end: 3}}
type tokenGrouping struct {
	order  []int32      // positions of the prompt's tokens, sorted by prompt row and then by position
	groups []tokenGroup // one for each prompt row that occurs

	counts []int32 // number of tokens of each prompt row
	next   []int32 // next free element of order for each prompt row
}

// build groups ids with a counting sort. It reuses the buffers of the previous call.
func (g *tokenGrouping) build(ids []int32) {
	g.countTokens(ids)

	// Reserve a range of order for each prompt row.
	g.groups = g.groups[:0]
	g.next = g.next[:0]
	var total int32
	for promptRow, count := range g.counts {
		g.next = append(g.next, total)
		if count > 0 {
			g.groups = append(g.groups, tokenGroup{promptRow: int32(promptRow), from: total, end: total + count})
		}
		total += count
	}

	// Fill the ranges.
	g.order = slices.Grow(g.order[:0], int(total))[:total]
	for position, id := range ids {
		if id < 0 {
			promptRow := ^id
			g.order[g.next[promptRow]] = int32(position)
			g.next[promptRow]++
		}
	}
}

// countTokens sets counts, up to the last prompt row that occurs in ids.
func (g *tokenGrouping) countTokens(ids []int32) {
	g.counts = g.counts[:0]
	for _, id := range ids {
		if id >= 0 {
			continue
		}

		promptRow := int(^id)
		for len(g.counts) <= promptRow {
			g.counts = append(g.counts, 0)
		}
		g.counts[promptRow]++
	}
}

// appendTo appends order and then groups, as the kernel reads them.
func (g *tokenGrouping) appendTo(dst []int32) []int32 {
	dst = append(dst, g.order...)
	for _, group := range g.groups {
		dst = append(dst, group.promptRow, group.from, group.end)
	}
	return dst
}

//go:build gpu && cgo

package cuda

import (
	"math"
	"slices"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/internal/driver"
)

// EmbedForward implements engine.Engine.
func (e *moveOps) EmbedForward(dst engine.Tensor, t engine.Table, prompt engine.Tensor, ids engine.Index) {
	x := ids.(*index)
	a := gatherArgs{mat(dst), t.(*table).w, optional(prompt), x.p}
	a.dst.check("EmbedForward", x.Len(), t.Cols())
	if prompt != nil {
		a.prompt.check("EmbedForward", prompt.Rows(), t.Cols())
	}
	x.check("EmbedForward", dst.Rows(), -int(a.prompt.rows), t.Rows())
	chunked(e.executor, "gather", a.dst.rows, a.dst.cols, a)
}

type sumGroupsArgs struct {
	sum, x        matrix
	groups, order driver.Pointer
	count         int32
}

// EmbedBackward implements engine.Engine.
func (e *moveOps) EmbedBackward(dprompt, dx engine.Tensor, ids engine.Index) {
	x := ids.(*index)
	a := sumGroupsArgs{mat(dprompt), mat(dx), x.group, x.order, int32(x.groups)}
	a.x.check("EmbedBackward", x.Len(), dprompt.Cols())
	x.check("EmbedBackward", dx.Rows(), -dprompt.Rows(), math.MaxInt)
	chunked(e.executor, "sum_groups", a.count, a.sum.cols, a)
}

// grouping groups the rows of an index by the prompt row that they reference.
type grouping struct {
	rows  int     // number of rows with negative IDs
	count int     // number of groups
	next  []int32 // counting sort state per prompt row
}

// appendTo appends the rows with negative ids, group after group and in order within each, and then
// the groups.
func (g *grouping) appendTo(dst, ids []int32) []int32 {
	g.rows = 0
	g.count = 0
	last := int32(-1)
	for _, id := range ids {
		last = max(last, ^id)
	}

	g.next = slices.Grow(g.next[:0], int(last+1))[:last+1]
	clear(g.next)
	for _, id := range ids {
		if id < 0 {
			g.next[^id]++
			g.rows++
		}
	}

	start := len(dst)
	dst = slices.Grow(dst, g.rows)[:start+g.rows]
	from := int32(0)
	for to, n := range g.next {
		if n > 0 {
			dst = append(dst, int32(to), from, from+n)
			g.next[to] = from
			from += n
			g.count++
		}
	}

	order := dst[start : start+g.rows]
	for i, id := range ids {
		if id < 0 {
			order[g.next[^id]] = int32(i)
			g.next[^id]++
		}
	}

	return dst
}

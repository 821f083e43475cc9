// Package stack recycles tensor headers, so that a repeated step does not allocate.
package stack

// Stack is a stack allocator whose pointers remain valid as it grows.
type Stack[T any] struct {
	items []*T
	Used  int // number of live items; decrease it to free the newest
}

// Next returns an item with undefined contents.
func (p *Stack[T]) Next() *T {
	if p.Used == len(p.items) {
		p.items = append(p.items, new(T))
	}
	p.Used++
	return p.items[p.Used-1]
}

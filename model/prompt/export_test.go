package prompt

import (
	"slices"
	"testing"
)

// RegisterCopyOfDPT adds a method for the duration of a test, which must not be parallel.
func RegisterCopyOfDPT(t *testing.T, name string) {
	before := registry
	t.Cleanup(func() { registry = before })

	method := decomposed
	method.Name = name
	registry = append(slices.Clone(registry), &method)
}

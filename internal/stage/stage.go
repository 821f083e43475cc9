// Package stage lets slow work describe its progress to the waiting clients and workers.
package stage

import (
	"context"
	"fmt"
)

type key struct{}

// With returns a context whose reports go to receive, which must not block.
func With(ctx context.Context, receive func(stage string)) context.Context {
	return context.WithValue(ctx, key{}, receive)
}

// Report describes what the work does from now on, as in "reading the data".
func Report(ctx context.Context, format string, args ...any) {
	if receive, ok := ctx.Value(key{}).(func(string)); ok {
		receive(fmt.Sprintf(format, args...))
	}
}

// Package panics converts panics to errors, so that a server can fail one request and continue.
package panics

import (
	"fmt"
	"runtime/debug"
)

// Error is a recovered panic.
type Error struct {
	Value any
	Stack []byte // Stack is the trace of the goroutine that panicked.
}

func (e *Error) Error() string { return fmt.Sprintf("internal error: %v", e.Value) }

// Catch returns the result of f, or an *[Error] if f panics.
func Catch(f func() error) (err error) {
	defer func() {
		switch v := recover().(type) {
		case nil:
		case *Error: // Another goroutine has forwarded its panic.
			err = v
		default:
			err = &Error{v, debug.Stack()}
		}
	}()
	return f()
}

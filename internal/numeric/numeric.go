// Package numeric defines the error for a computed value that is NaN, infinite or too large, so
// that callers can tell divergence from invalid input.
package numeric

import "fmt"

// DivergedRemedy is the advice for an Error that trained parameters have caused.
const DivergedRemedy = "training has probably diverged, so lower the learning rate"

// Error reports a computed value that is not finite or that would overflow.
type Error struct{ message string }

func (e *Error) Error() string { return e.message }

// Errorf returns an [*Error] with the formatted message.
func Errorf(format string, args ...any) error { return &Error{fmt.Sprintf(format, args...)} }

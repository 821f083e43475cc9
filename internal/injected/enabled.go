//go:build injectbugs

package injected

import "os"

var active = Bug(os.Getenv("SIM_BUG"))

// Enabled reports whether the environment variable SIM_BUG names the bug.
func Enabled(b Bug) bool { return b == active }

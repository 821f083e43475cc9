//go:build injectbugs

package injected

import "os"

var active = Bug(os.Getenv("DPT_INJECTED_BUG"))

// Enabled reports whether the environment variable DPT_INJECTED_BUG names the bug.
func Enabled(b Bug) bool { return b == active }

//go:build !injectbugs

package injected

// Enabled reports whether the bug is active, which it never is in this build.
func Enabled(Bug) bool { return false }

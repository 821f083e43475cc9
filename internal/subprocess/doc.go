// Package subprocess helps a program to run untrusted input in a copy of itself, whose resources
// the kernel limits. The limits apply only on Linux.
package subprocess

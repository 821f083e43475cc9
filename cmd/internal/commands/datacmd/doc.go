// Package datacmd implements the "dpt data" commands.
package datacmd

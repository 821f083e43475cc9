// Package benchcmd implements the "dpt bench" commands.
package benchcmd

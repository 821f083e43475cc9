// Package sweepcmd implements the sweep and report commands.
package sweepcmd

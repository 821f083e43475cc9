// Package modelcmd implements the commands that download and export models and adapters.
package modelcmd

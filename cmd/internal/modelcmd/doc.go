// Package modelcmd implements the commands that download, export and upload models and adapters.
package modelcmd

// Package jobcmd implements the commands that watch a job and download its outputs.
package jobcmd

// Package jobcmd implements the commands that submit, inspect and manage jobs.
package jobcmd

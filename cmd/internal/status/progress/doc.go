// Package progress displays job updates as a terminal progress bar ([Bar]) or as log records
// ([Lines]). [Line] is the underlying bar, which also serves downloads and sweeps.
package progress

package download

import (
	"context"
	"errors"
	"os"
	"time"
)

// lockPoll is the time between two attempts to lock a file that another process has.
const lockPoll = 50 * time.Millisecond

// errLocked means that another process has a file.
var errLocked = errors.New("another process has it")

// Lock opens the file at path, creates it if there is none, and locks it until it is closed; a
// shared lock goes with others of its kind. While another process has it, Lock waits: it calls
// waiting once, if that is set, and gives up when ctx ends. A file system that has no locks does
// without. The locks are flock's, as those of Python's filelock.
func Lock(ctx context.Context, path string, shared bool, waiting func()) (*os.File, error) {
	for {
		f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o666)
		if err != nil {
			return nil, err
		}
		for {
			if err = lock(f, shared); err != errLocked {
				break
			}
			if waiting != nil {
				waiting()
				waiting = nil
			}
			select {
			case <-time.After(lockPoll):
			case <-ctx.Done():
				return nil, errors.Join(context.Cause(ctx), f.Close())
			}
		}
		if err == nil && isAt(f, path) {
			return f, nil
		}
		// Whoever had it has removed or renamed it: lock the one that is there now.
		if err := errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
	}
}

// isAt reports whether path still names the open file.
func isAt(f *os.File, path string) bool {
	here, err := f.Stat()
	if err != nil {
		return false
	}
	there, err := os.Stat(path)
	return err == nil && os.SameFile(here, there)
}

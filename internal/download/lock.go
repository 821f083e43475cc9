package download

import (
	"context"
	"errors"
	"os"
	"time"
)

// lockPoll is the interval between attempts to acquire a lock.
const lockPoll = 50 * time.Millisecond

// errLocked indicates that another process holds the lock.
var errLocked = errors.New("locked by another process")

// Lock opens or creates the file at path and holds a shared or exclusive lock until it is closed.
// If the lock is busy, Lock calls waiting once, if set, and blocks until ctx is done. It uses
// flock(2), like Python's filelock, and proceeds without a lock on file systems that do not support
// it.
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
		// The previous holder removed or renamed the file, so lock the new one.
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

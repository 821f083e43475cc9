//go:build unix

package download

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// lock locks a file until it is closed, or returns errLocked.
func lock(f *os.File, shared bool) error {
	how := unix.LOCK_EX
	if shared {
		how = unix.LOCK_SH
	}

	for {
		err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if errors.Is(err, unix.EWOULDBLOCK) {
			return errLocked
		}
		return nil
	}
}

// touch updates a file's modification time if it can.
func touch(path string, now time.Time) {
	if os.Chtimes(path, now, now) != nil {
		_ = unix.Utimes(path, nil) // Only the owner may choose the time.
	}
}

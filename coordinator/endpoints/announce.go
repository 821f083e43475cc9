package endpoints

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/gofrs/flock"
)

// announcementName is the file that holds the addresses of the coordinator writing to a directory.
// It is not a valid job name. The coordinator keeps it locked, so a stale file can be detected.
const announcementName = ".coordinator"

type announcement struct {
	Coord []string `json:"coord"`
}

// Announce publishes the coordinator's addresses in dir, which it creates if necessary, until
// withdraw is called.
func Announce(dir string, coord []string) (withdraw func(), err error) {
	// Lock the file before renaming it, so that readers never see it unlocked.
	var f *os.File
	err = os.MkdirAll(dir, 0o755)
	if err == nil {
		f, err = os.CreateTemp(dir, announcementName+"-*")
	}
	if err != nil {
		return nil, fmt.Errorf("output directory: %w; choose a writable directory", err)
	}

	path := filepath.Join(dir, announcementName)
	held := flock.New(f.Name(), flock.SetFlag(os.O_RDWR))
	_, _ = held.TryLock() // Some file systems do not support locks.
	err = json.NewEncoder(f).Encode(announcement{coord})
	if err == nil {
		err = os.Rename(f.Name(), path)
	}

	if err != nil {
		os.Remove(f.Name())
		held.Close()
		f.Close()
		return nil, fmt.Errorf("output directory: publish coordinator address: %w", err)
	}

	return func() {
		ours, err := f.Stat()
		current, currentErr := os.Stat(path)
		if err == nil && currentErr == nil && os.SameFile(ours, current) {
			os.Remove(path)
		}
		held.Close()
		f.Close()
	}, nil
}

// Announced returns the addresses of the running coordinator that writes to dir, or nil.
func Announced(dir string) ([]string, error) {
	f, err := os.Open(filepath.Join(dir, announcementName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("output directory: %w", err)
	}
	defer f.Close()

	if !isLocked(f.Name()) {
		return nil, nil // The file was left by a process that crashed.
	}

	var a announcement
	if err := json.NewDecoder(f).Decode(&a); err != nil {
		return nil, fmt.Errorf("%s: %w", f.Name(), err)
	}
	return a.Coord, nil
}

// isLocked reports whether a file is locked, and assumes so if that cannot be determined.
func isLocked(path string) bool {
	l := flock.New(path, flock.SetFlag(os.O_RDONLY))
	defer l.Close()
	acquired, _ := l.TryRLock()
	return !acquired
}

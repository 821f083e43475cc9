package endpoints

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofrs/flock"

	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
)

// announcementName is the file that holds the addresses of the coordinator writing to a directory.
// The coordinator keeps it locked, so a stale file can be detected.
const announcementName = ".coordinator"

type announcement struct {
	Coord  []string `json:"coord"`
	Host   string   `json:"host"`
	Remote []string `json:"remote"` // Remote replaces Coord on other hosts.
	Secret string   `json:"secret,omitempty"`
}

func isAnnouncement(data []byte) bool {
	var a announcement
	return json.Unmarshal(data, &a) == nil && a.Coord != nil
}

// Announce publishes the coordinator's addresses in dir, which it creates if necessary, until
// withdraw is called. Other machines that share dir also try the addresses in remote. secret is the
// job's own secret, if any. It is stored only if the file system keeps the file private.
func Announce(dir string, coord []string, secret string, remote ...string) (withdraw func(), err error) {
	host, _ := os.Hostname()
	remote = slices.DeleteFunc(slices.Compact(slices.Concat(coord, remote)), func(addr string) bool {
		name, _, _ := net.SplitHostPort(addr)
		return name == "localhost" || net.ParseIP(name).IsLoopback()
	})

	path := filepath.Join(dir, announcementName)
	if err := owned.CheckFile(path, isAnnouncement); owned.IsForeign(err) {
		return nil, err
	}

	// Lock the file before renaming it, so that readers never see it unlocked.
	var f *os.File
	err = os.MkdirAll(dir, 0o755)
	if err == nil {
		f, err = os.CreateTemp(dir, announcementName+"-*")
	}
	if err != nil {
		return nil, fmt.Errorf("output directory: %w; choose a writable directory", err)
	}

	held := flock.New(f.Name(), flock.SetFlag(os.O_RDWR))
	_, _ = held.TryLock() // Some file systems do not support locks.
	if info, err := f.Stat(); err != nil || fsutil.CheckOwner(path, info, 0o077) != nil {
		secret = ""
	}
	err = json.NewEncoder(f).Encode(announcement{coord, host, remote, secret})
	if err == nil {
		err = os.Rename(f.Name(), path)
	}

	if err != nil {
		err = errors.Join(err, os.Remove(f.Name()))
		held.Close()
		f.Close()
		return nil, fmt.Errorf("output directory: publish coordinator address: %w", err)
	}

	return func() {
		ours, err := f.Stat()
		current, currentErr := os.Stat(path)
		if err == nil && currentErr == nil && os.SameFile(ours, current) {
			_ = os.Remove(path) // A leftover file is ignored, as after a crash, because nobody holds its lock.
		}
		held.Close()
		f.Close()
	}, nil
}

// Announced returns the addresses of the running coordinator that writes to dir, or nil. The list
// is empty if the coordinator listens only on the loopback interface of another machine.
func Announced(dir string) ([]string, error) {
	f, err := fsutil.Open(filepath.Join(dir, announcementName))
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
	if host, _ := os.Hostname(); a.Host != "" && a.Host != host {
		return a.Remote, nil
	}
	return a.Coord, nil
}

// AnnouncedSince reports whether a coordinator has announced itself in dir since the named file
// there was last written.
func AnnouncedSince(dir, name string) bool {
	announced, err := os.Stat(filepath.Join(dir, announcementName))
	if err != nil {
		return false
	}
	file, err := os.Stat(filepath.Join(dir, name))
	return err == nil && announced.ModTime().After(file.ModTime())
}

// AnnouncedSecret returns the secret of the job that writes to dir, or "" if it has published none.
func AnnouncedSecret(dir string) string {
	var a announcement
	data, _ := fsutil.ReadFile(filepath.Join(dir, announcementName)) // Announced reports errors.
	_ = json.Unmarshal(data, &a)
	return a.Secret
}

// isLocked reports whether a file is locked, and assumes so if that cannot be determined.
func isLocked(path string) bool {
	l := flock.New(path, flock.SetFlag(os.O_RDONLY))
	defer l.Close()
	acquired, _ := l.TryRLock()
	return !acquired
}

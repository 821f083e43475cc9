package auth

import (
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"
)

// retryInvalid is the reload interval for invalid but unchanged files, which may become valid with
// time.
const retryInvalid = 10 * time.Second

// source reloads the files when they change and retains the last valid version. Without files, it
// holds what was last passed to replace.
type source struct {
	files  Files
	frozen bool // frozen disables reloading.
	now    func() time.Time
	log    *slog.Logger

	mu          sync.Mutex     // mu guards the fields below.
	seen        [3]fs.FileInfo // seen describes the files at the last attempt.
	invalid     bool
	lastAttempt time.Time
	lastValid   *material
}

func newSource(files Files, now func() time.Time, log *slog.Logger) (*source, error) {
	s := &source{files: files, now: now, log: log, seen: stat(files)}
	var err error
	s.lastValid, err = files.load(now())
	return s, err
}

// current reloads the files if necessary and returns the last valid version.
func (s *source) current() *material {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.frozen || s.files == (Files{}) {
		return s.lastValid
	}

	// Stat before reading, so that a concurrent change triggers another reload.
	seen := stat(s.files)
	changed := false
	for i := range seen {
		changed = changed || !sameFile(seen[i], s.seen[i])
	}

	now := s.now()
	retryDue := s.invalid && now.Sub(s.lastAttempt) >= retryInvalid
	if !changed && !retryDue {
		return s.lastValid
	}

	m, err := s.files.load(now)
	if err != nil {
		if changed {
			s.log.Error("failed to reload TLS files; keeping the previous certificate",
				"reason", err, "expires", formatTime(s.lastValid.cert.Leaf.NotAfter))
		}
	} else {
		s.lastValid = m
		leaf := m.cert.Leaf
		s.log.Info("TLS files reloaded", "certificate", nameOf(leaf), "expires", formatTime(leaf.NotAfter))
	}

	s.seen = seen
	s.invalid = err != nil
	s.lastAttempt = now
	return s.lastValid
}

func (s *source) replace(m *material) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastValid = m
}

func stat(f Files) (infos [3]fs.FileInfo) {
	for i, path := range []string{f.Cert, f.Key, f.CA} {
		if info, err := os.Stat(path); err == nil {
			infos[i] = info
		}
	}
	return infos
}

// sameFile compares file identity, size and modification time.
func sameFile(a, b fs.FileInfo) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}

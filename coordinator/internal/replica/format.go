package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/internal/fsutil"
)

// format is the version of a state directory. Change it when existing directories would be misread.
const format = "1"

// ErrFormat reports a state directory that this build cannot read.
var ErrFormat = errors.New("written by an incompatible version; finish its jobs with that version, " +
	"or use another state directory")

// checkFormat returns ErrFormat if dir has an unknown version, and reports whether it has one at
// all.
func checkFormat(dir string) (marked bool, err error) {
	data, err := os.ReadFile(filepath.Join(dir, "format"))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if got := strings.TrimSpace(string(data)); err == nil && got != format {
		err = fmt.Errorf("got format %.20q, want %q: %w", got, format, ErrFormat)
	}
	return true, err
}

// markFormat records the version of a new or compatible directory. It modifies no other directory.
func markFormat(dir string, logger *slog.Logger) error {
	marked, err := checkFormat(dir)
	if err != nil {
		return fmt.Errorf("state directory %s: %w", dir, err)
	}
	if marked {
		return nil
	}

	s, err := OpenStopped(dir, logger)
	if err == nil {
		err = s.Close()
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	return fsutil.WriteFileAtomic(filepath.Join(dir, "format"), []byte(format+"\n"))
}

// Discard deletes the log and its snapshots. The open log keeps other coordinators out meanwhile.
func (s *Stopped) Discard() error {
	if err := os.RemoveAll(filepath.Join(filepath.Dir(s.log.path), snapshotsDir)); err != nil {
		return err
	}
	return os.Remove(s.log.path)
}

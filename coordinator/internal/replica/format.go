package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/internal/fsutil"
)

// format is the version of a state directory. Change it when existing directories would be misread,
// or when an earlier build would misread new ones. This build also reads formerFormats.
const format = "3"

var formerFormats = []string{"1", "2"}

// ErrFormat reports a state directory that this build cannot read.
var ErrFormat = errors.New("written by an incompatible version; finish its jobs with that version, " +
	"or use another state directory")

// readFormat returns the version of dir, or "" if it has none. An unknown one is an ErrFormat.
func readFormat(dir string) (string, error) {
	data, err := os.ReadFile(filepath.Join(dir, "format"))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}

	got := strings.TrimSpace(string(data))
	if err == nil && got != format && !slices.Contains(formerFormats, got) {
		err = fmt.Errorf("got format %.20q, want %q: %w", got, format, ErrFormat)
	}
	return got, err
}

func writeFormat(dir string) error {
	return fsutil.WriteFileAtomic(filepath.Join(dir, "format"), []byte(format+"\n"))
}

// markFormat records the version of a compatible directory that has none. For a directory in a
// former format, it returns a function that records the current one.
func markFormat(dir string, logger *slog.Logger) (upgrade func() error, _ error) {
	got, err := readFormat(dir)
	switch {
	case err != nil:
		return nil, fmt.Errorf("state directory %s: %w", dir, err)
	case got == format:
		return nil, nil
	case slices.Contains(formerFormats, got):
		return sync.OnceValue(func() error { return writeFormat(dir) }), nil
	}

	s, err := OpenStopped(dir, logger)
	if err == nil {
		err = s.Close()
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return nil, writeFormat(dir)
}

// needsUpgrade reports whether an entry may not be written in the former format. Those with which a
// term begins may be, so that the earlier build can still finish a job that this one rejects.
func needsUpgrade(l *raft.Log) bool {
	if l.Type != raft.LogCommand {
		return false
	}
	e, err := fsm.Decode(l.Data)
	return err != nil || e.GetCoordinatorJoined() == nil
}

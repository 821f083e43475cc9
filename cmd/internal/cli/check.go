package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/fsutil"
)

// Check validates a flag value. Its error states the requirement, such as "want at least 1", and is
// prefixed with the flag and the value. Defaults are not validated.
type Check[T any] func(T) error

// AtLeast requires a value greater than or equal to bound.
func AtLeast[T cmp.Ordered](bound T) Check[T] {
	return func(v T) error {
		if v < bound {
			return fmt.Errorf("want at least %v", bound)
		}
		return nil
	}
}

// MoreThan requires a value greater than bound.
func MoreThan[T cmp.Ordered](bound T) Check[T] {
	return func(v T) error {
		if v <= bound {
			return fmt.Errorf("want more than %v", bound)
		}
		return nil
	}
}

// Between requires a value in [low, high].
func Between[T cmp.Ordered](low, high T) Check[T] {
	return func(v T) error {
		if v < low || v > high {
			return fmt.Errorf("want %v to %v", low, high)
		}
		return nil
	}
}

// NotEmpty rejects empty and blank strings.
func NotEmpty(v string) error {
	if strings.TrimSpace(v) == "" {
		return errors.New("want a value that is not empty")
	}
	return nil
}

// OneOf requires an exact match with one of values.
func OneOf(values ...string) Check[string] {
	return func(v string) error {
		if !slices.Contains(values, v) {
			return fmt.Errorf("want %s", english.WordSeries(values, "or"))
		}
		return nil
	}
}

// ExistingDir requires an existing directory.
func ExistingDir(path string) error { return existing(path, "a directory", true, false) }

// ExistingFile requires an existing file, device or pipe.
func ExistingFile(path string) error { return existing(path, "a file", false, true) }

// Existing requires an existing file or directory.
func Existing(path string) error { return existing(path, "a file or directory", true, true) }

func existing(path, want string, dirs, files bool) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fault.Missing(fmt.Errorf("does not exist, want %s", want))
	case err != nil:
		// The caller names the path, so only the reason is needed.
		return fmt.Errorf("%w, want %s", fsutil.StripPath(err), want)
	case info.IsDir() && !dirs:
		return fmt.Errorf("found a directory, want %s", want)
	case !info.IsDir() && !files:
		return fmt.Errorf("found a file, want %s", want)
	}

	return nil
}

// NewFile requires a path that is not a directory and whose parent exists.
func NewFile(path string) error {
	if path == "" {
		return errors.New("want a file to write")
	}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return errors.New("found a directory, want a file to write")
	}
	dir := filepath.Dir(path)
	if err := ExistingDir(dir); err != nil {
		return fmt.Errorf("directory %s: %w to write in", quoteIfNeeded(dir), err)
	}
	return nil
}

// HostPort requires a HOST:PORT address. An empty host means all interfaces.
func HostPort(v string) error {
	_, port, err := net.SplitHostPort(v)
	if err != nil {
		return errors.New("want HOST:PORT")
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("found port %s, want HOST:PORT with a port from 0 to 65535", quoteIfNeeded(port))
	}
	return nil
}

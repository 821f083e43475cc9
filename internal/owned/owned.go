// Package owned keeps dpt from deleting or replacing a file that it did not write.
//
// A name proves nothing: with "--out .", model/config.json may be the result of an earlier run, or
// the user's only copy of the base model. So a command that writes several files keeps a list of
// them in their directory; see [Dir]. A command that writes one file would litter the user's
// directory with such a list, so it recognizes its earlier output by the content; see [CheckFile].
package owned

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// ForeignError reports that a file is in the way of an output.
type ForeignError struct {
	Path string
	// Others holds the paths of further files that are in the way.
	Others []string
	// MissingList is the path of the directory's list of outputs if that does not exist, and
	// several files suggest that it has been lost.
	MissingList string
	// Link is set if the file is a symbolic link.
	Link bool
}

func (e *ForeignError) Error() string {
	if e.Link {
		return fmt.Sprintf("%s is a symbolic link, so writing it would change another file; remove the link, or "+
			"link its directory instead", e.Path)
	}

	message := e.Path + " is in the way of an output, and this command did not write it; move it away"
	if len(e.Others) > 0 {
		message = fmt.Sprintf("%s, %s are in the way of outputs, and this command did not write them; "+
			"move them away", e.Path, strings.Join(e.Others, ", "))
	}
	message += ", or write the output elsewhere"
	if e.MissingList != "" {
		message += "; if this is a copy of an output directory, also copy its " + filepath.Base(e.MissingList)
	}
	return message
}

// Permanent returns true, because only the user can move the file.
func (e *ForeignError) Permanent() bool { return true }

// IsForeign reports whether err wraps a [*ForeignError].
func IsForeign(err error) bool {
	_, foreign := errors.AsType[*ForeignError](err)
	return foreign
}

// OpenInPlace opens or creates a file that the caller appends to or truncates. It returns a
// [*ForeignError] if path is a symbolic link, which could lead to any file of the user's. The
// directories in path may be links.
func OpenInPlace(path string, perm fs.FileMode) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|syscall.O_NOFOLLOW, perm)
	if err != nil {
		return nil, cmp.Or(RefuseLink(path), err)
	}
	return file, nil
}

// RefuseLink returns a [*ForeignError] if path is a symbolic link, even one whose target is missing,
// because a write would create that target.
func RefuseLink(path string) error {
	if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSymlink != 0 {
		return &ForeignError{Path: path, Link: true}
	}
	return nil
}

// headSize is the number of bytes from which CheckFile recognizes a file.
const headSize = 1 << 20

// CheckFile returns a [*ForeignError] if writing to path would replace a file that isOurs does not
// recognize by its first mebibyte. An empty file, as mktemp creates, has nothing to lose, and a
// pipe or a device is written to and not replaced.
func CheckFile(path string, isOurs func(head []byte) bool) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.IsDir():
		return &ForeignError{Path: path}
	case !info.Mode().IsRegular() || info.Size() == 0:
		return nil
	}

	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()

	head, err := io.ReadAll(io.LimitReader(file, headSize))
	if err != nil {
		return err
	}
	if !isOurs(head) {
		return &ForeignError{Path: path}
	}
	return nil
}

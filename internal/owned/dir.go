package owned

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/strictjson"
)

// Dir is an output directory with the list of the files that one kind of command has written there.
// Names are slash-separated and relative to the directory.
//
// A writer calls Reserve before it writes, so that it still owns its files after a crash. It calls
// Seal afterwards, which records their digests, so that a later edit by the user is not lost
// either. Only one process may do so at a time.
type Dir struct{ path, kind string }

// In returns the directory at path, which need not exist. Each kind of command, such as "run" or
// "export", has its own list, so that an export cannot replace the files of a run.
func In(path, kind string) Dir { return Dir{path: path, kind: kind} }

// list is the content of the list's file.
type list struct {
	// Files maps each name to the SHA-256 of its content, or to unsealed.
	Files map[string]string `json:"files_written_by_dpt"`
}

// unsealed stands for the digest of a file that may still change.
const unsealed = ""

// Check returns a [*ForeignError] if writing one of the names would replace another's file.
func (d Dir) Check(names ...string) error {
	l, err := d.read()
	if err != nil {
		return err
	}
	return d.checkAll(l, names)
}

// Reserve is like Check, but also adds the names to the list. It creates the directory if
// necessary.
func (d Dir) Reserve(names ...string) error {
	l, err := d.read()
	if err != nil {
		return err
	}
	if err := d.checkAll(l, names); err != nil {
		return err
	}

	for _, name := range names {
		l.Files[name] = unsealed
	}
	return d.write(l)
}

// Seal records the digests of reserved files, and removes the names that were not written from the
// list.
func (d Dir) Seal(names ...string) error {
	l, err := d.read()
	if err != nil {
		return err
	}

	for _, name := range names {
		digest, err := digestOf(d.pathOf(name))
		switch {
		case errors.Is(err, fs.ErrNotExist):
			delete(l.Files, name)
		case err != nil:
			return err
		default:
			l.Files[name] = digest
		}
	}
	return d.write(l)
}

// Names returns the listed names in order. Their files need not exist.
func (d Dir) Names() ([]string, error) {
	l, err := d.read()
	return slices.Sorted(maps.Keys(l.Files)), err
}

// Remove deletes the named files in the given order, and the subdirectories that this leaves empty.
// It keeps a file that is not listed or has been modified, which is the user's from then on.
// In a subdirectory that is a symbolic link to elsewhere, it deletes only a sealed file.
func (d Dir) Remove(names ...string) error {
	l, err := d.read()
	if err != nil || len(names) == 0 {
		return err
	}

	for _, name := range names {
		recorded, listed := l.Files[name]
		if !listed {
			continue
		}
		err := d.check(l, name)
		if err == nil && d.mayRemove(name, recorded) {
			err = d.removeFile(name)
		}
		if err != nil && !IsForeign(err) {
			return err
		}
		delete(l.Files, name)
	}
	return d.write(l)
}

// mayRemove reports whether a file that has passed the check may be deleted. A downloaded directory
// could hold a link to the user's home, with a list that claims the files there. Its author cannot
// know their digests, so nothing less counts as evidence outside the directory.
func (d Dir) mayRemove(name, recorded string) bool {
	if _, _, inside := (fsutil.Roots{d.path}).Locate(d.pathOf(name)); inside {
		return true
	}

	// The check has compared the digest, unless there is none or the file is empty.
	info, err := os.Stat(d.pathOf(name))
	return err == nil && info.Size() > 0 && recorded != unsealed
}

func (d Dir) removeFile(name string) error {
	if err := os.Remove(d.pathOf(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		_ = syscall.Rmdir(d.pathOf(dir)) // It fails unless the directory is empty.
	}
	return nil
}

// Replace makes the files that write creates in an empty directory the only listed ones. It suits a
// writer that does not know its names in advance. If a file is in the way, nothing changes.
func (d Dir) Replace(write func(dir string) error) (err error) {
	if err := os.MkdirAll(d.path, 0o777); err != nil {
		return err
	}
	staging, err := os.MkdirTemp(d.path, ".dpt-*")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(staging)) }()

	if err := write(staging); err != nil {
		return err
	}
	names, err := filesBelow(staging)
	if err != nil {
		return err
	}
	if err := d.Reserve(names...); err != nil {
		return err
	}

	listed, err := d.Names()
	if err != nil {
		return err
	}
	stale := slices.DeleteFunc(listed, func(name string) bool { return slices.Contains(names, name) })
	if err := d.Remove(stale...); err != nil {
		return err
	}

	for _, name := range names {
		if err := os.MkdirAll(filepath.Dir(d.pathOf(name)), 0o777); err != nil {
			return err
		}
		if err := os.Rename(filepath.Join(staging, filepath.FromSlash(name)), d.pathOf(name)); err != nil {
			return err
		}
	}
	return d.Seal(names...)
}

func filesBelow(dir string) (names []string, err error) {
	err = fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			names = append(names, name)
		}
		return err
	})
	return names, err
}

func (d Dir) checkAll(l list, names []string) error {
	if err := RefuseLink(d.listPath()); err != nil {
		return err
	}
	for _, name := range names {
		if err := d.check(l, name); err != nil {
			return err
		}
	}
	return nil
}

// check returns a *ForeignError unless name is missing, empty, or as the list describes it. A
// symbolic link never passes, because the list may have come with it and so proves nothing about
// its target.
func (d Dir) check(l list, name string) error {
	file := d.pathOf(name)
	recorded, listed := l.Files[name]
	info, err := os.Lstat(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, syscall.ENOTDIR):
		return &ForeignError{Path: fileAbove(file)}
	case err != nil:
		return err
	case info.Mode()&fs.ModeSymlink != 0:
		return &ForeignError{Path: file, Link: true}
	case !info.Mode().IsRegular():
		return &ForeignError{Path: file}
	case info.Size() == 0:
		return nil
	case !listed:
		return &ForeignError{Path: file}
	case recorded == unsealed:
		return nil
	}

	digest, err := digestOf(file)
	if err != nil {
		return err
	}
	if digest != recorded {
		return &ForeignError{Path: file, Modified: true}
	}
	return nil
}

// fileAbove returns the ancestor of path that is a file where path needs a directory.
func fileAbove(path string) string {
	for {
		path = filepath.Dir(path)
		if _, err := os.Stat(path); !errors.Is(err, syscall.ENOTDIR) {
			return path
		}
	}
}

func digestOf(path string) (string, error) {
	file, err := fsutil.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()

	hash := sha256.New()
	if _, err := io.Copy(hash, file); err != nil {
		return "", err
	}
	return hex.EncodeToString(hash.Sum(nil)), nil
}

func (d Dir) pathOf(name string) string { return filepath.Join(d.path, filepath.FromSlash(name)) }

// listPath is not that of a hidden file, because "cp -r run/* elsewhere" would leave that behind.
func (d Dir) listPath() string { return filepath.Join(d.path, "dpt_"+d.kind+"_files.json") }

// read returns an empty list if there is none.
func (d Dir) read() (list, error) {
	data, err := fsutil.ReadFile(d.listPath())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return list{Files: map[string]string{}}, nil
	case errors.Is(err, syscall.ENOTDIR):
		return list{}, &ForeignError{Path: fileAbove(d.listPath())}
	case err != nil:
		return list{}, err
	}

	var l list
	if strictjson.Unmarshal(data, &l) != nil || l.Files == nil {
		return list{}, &ForeignError{Path: d.listPath()}
	}
	// The list may have come with a downloaded directory, so it cannot claim a file outside it.
	maps.DeleteFunc(l.Files, func(name, _ string) bool { return !fs.ValidPath(name) })
	return l, nil
}

func (d Dir) write(l list) error {
	if err := os.MkdirAll(d.path, 0o777); err != nil {
		return err
	}
	data, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return err
	}
	return fsutil.WriteFileAtomic(d.listPath(), append(data, '\n'))
}

package dataset

import (
	"archive/zip"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/dptune/dpt/dataset/internal/rows"
	"github.com/dptune/dpt/internal/sysmem"
)

// zipFS is a zip archive that limits the decompressed size of its files.
type zipFS struct{ *zip.Reader }

// Open implements fs.FS.
func (z zipFS) Open(name string) (fs.File, error) {
	f, err := z.Reader.Open(name)
	if err != nil {
		return nil, err
	}
	if dir, ok := f.(fs.ReadDirFile); ok {
		return dir, nil
	}
	return zipFile{f, sysmem.LimitReader(f)}, nil
}

type zipFile struct {
	fs.File
	r io.Reader
}

// Read implements fs.File.
func (f zipFile) Read(p []byte) (int, error) { return f.r.Read(p) }

// openZip opens a zip archive in fsys. The caller must call done to close it.
func openZip(fsys fs.FS, name string) (archive fs.FS, done func(), err error) {
	shown := displayPath(fsys, name)
	f, err := fsys.Open(name)
	if err != nil {
		return nil, nil, renamePath(err, shown)
	}

	at, size, err := rows.RandomAccess(f, f)
	if err == nil {
		var z *zip.Reader
		z, err = zip.NewReader(at, size)
		if err == nil {
			err = checkNames(z)
		}
		if err == nil {
			return namedFS{FS: zipFS{z}, dir: shown}, func() { _ = f.Close() }, nil
		}
	}

	_ = f.Close()
	return nil, nil, fmt.Errorf("%s: invalid zip file: %w", shown, err)
}

// checkNames rejects file names that are unsafe to print.
func checkNames(z *zip.Reader) error {
	for _, f := range z.File {
		if !utf8.ValidString(f.Name) || strings.ContainsFunc(f.Name, unicode.IsControl) {
			return fmt.Errorf("file name %s contains control characters or invalid UTF-8", rows.Clip(f.Name))
		}
	}
	return nil
}

package fsutil

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"regexp"
)

// keySearch is the number of leading bytes that [RejectPrivateKey] searches.
const keySearch = 64 << 10

// ErrPrivateKey reports a file that [RejectPrivateKey] rejected.
var ErrPrivateKey = errors.New("it holds a private key, which is never read as data or copied")

var privateKeyHeader = regexp.MustCompile(`(?m)^-----BEGIN [A-Z ]*PRIVATE KEY-----\r?$`)

// RejectPrivateKey returns [ErrPrivateKey] if a line in the first 64 KiB of r is the header of a
// PEM private key, and otherwise a reader for all of r. The author of a directory could otherwise
// obtain a key through a symbolic link to it.
func RejectPrivateKey(r io.Reader) (io.Reader, error) {
	buffered := bufio.NewReaderSize(r, keySearch)
	start, err := buffered.Peek(keySearch)
	// The expression takes milliseconds for each file, so a plain search rules out most files first.
	if bytes.Contains(start, []byte("PRIVATE KEY")) && privateKeyHeader.Match(start) {
		return nil, ErrPrivateKey
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return buffered, nil
}

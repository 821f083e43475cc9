package redact

import "regexp"

// KeySearch is the number of leading bytes that [HasPrivateKey] searches.
const KeySearch = 64 << 10

// ErrPrivateKey reports a file that is not used because of [HasPrivateKey].
const ErrPrivateKey = SafeError("it holds a private key, which is never read as data or copied")

var privateKeyHeader = regexp.MustCompile(`(?m)^-----BEGIN [A-Z ]*PRIVATE KEY-----\r?$`)

// HasPrivateKey reports whether a line near the start of a file is the header of a PEM private key.
// The author of a directory could otherwise obtain a key through a symbolic link to it.
func HasPrivateKey(data []byte) bool {
	return privateKeyHeader.Match(data[:min(len(data), KeySearch)])
}

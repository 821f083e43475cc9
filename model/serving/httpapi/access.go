package httpapi

import (
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
)

// Tokens are the secrets of which a client names one. They follow changes of their file. The
// methods may be called from any goroutine.
type Tokens struct {
	path string

	mu     sync.Mutex
	info   os.FileInfo // of the file as it was read last
	hashes [][sha256.Size]byte
}

// ReadTokens reads a file with a token on each line; a line that starts with # is a comment.
func ReadTokens(path string) (*Tokens, error) {
	t := &Tokens{path: path}
	return t, t.refresh()
}

// refresh reads the file if it has changed. After an error the tokens from before count.
func (t *Tokens) refresh() error {
	info, err := os.Stat(t.path)
	if err != nil {
		return fmt.Errorf("tokens: %w", err)
	}
	if t.info != nil && sameFile(t.info, info) {
		return nil
	}
	data, err := os.ReadFile(t.path)
	if err != nil {
		return fmt.Errorf("tokens: %w", err)
	}
	var hashes [][sha256.Size]byte
	for i, line := range strings.Split(string(data), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		if len(line) < 16 {
			return fmt.Errorf("tokens: %s: line %d has %d characters, want at least 16: anybody can guess a short one",
				t.path, i+1, len(line))
		}
		hashes = append(hashes, sha256.Sum256([]byte(line)))
	}
	if len(hashes) == 0 {
		return fmt.Errorf("tokens: %s has none, want one on each line", t.path)
	}
	t.info, t.hashes = info, hashes
	return nil
}

// has reports whether a token is among them, in a time that does not tell how much of it is right.
func (t *Tokens) has(token string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.refresh() // the older ones stay
	hash, found := sha256.Sum256([]byte(token)), 0
	for _, h := range t.hashes {
		found |= subtle.ConstantTimeCompare(h[:], hash[:])
	}
	return found == 1
}

// authorize returns an error unless the client may ask. Without tokens, whoever reaches the port
// may: with TLS the handshake has verified a certificate, without it the port is for this machine,
// unless --insecure says otherwise.
func (s *Server) authorize(r *http.Request) error {
	if s.AuthorizeCertificate != nil && r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
		if err := s.AuthorizeCertificate(r.TLS.PeerCertificates[0]); err != nil {
			return &statusError{http.StatusForbidden, err.Error()}
		}
		return nil
	}
	if s.Tokens == nil {
		return nil
	}
	token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !ok || !s.Tokens.has(strings.TrimSpace(token)) {
		return &statusError{http.StatusUnauthorized,
			"want the header Authorization: Bearer TOKEN with a token of this server"}
	}
	return nil
}

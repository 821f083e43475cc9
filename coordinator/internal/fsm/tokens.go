package fsm

import (
	"math"
	"slices"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
)

// maxTokens limits the number of stored join tokens.
const maxTokens = 1024

// Never is the expiry of a token that was generated in advance.
const Never = math.MaxInt64

// Token is the record of a join token. It does not contain the secret.
type Token struct {
	ID      string
	Digest  ids.Digest // Digest is the SHA-256 of the whole token.
	Expires int64      // Expires is the Unix time in seconds from which no new worker may join.
	Revoked bool
	User    bool   // User grants the user role instead of the worker role.
	Pin     string // Pin identifies the CA, or is empty if that is unknown.
}

// Tokens returns the join tokens, oldest first. The caller must not modify them.
func (m *Machine) Tokens() []Token { return m.tokens }

// Token returns the join token with the given ID.
func (m *Machine) Token(id string) (_ Token, found bool) {
	if i := m.tokenIndex(id); i >= 0 {
		return m.tokens[i], true
	}
	return Token{}, false
}

func (m *Machine) tokenIndex(id string) int {
	return slices.IndexFunc(m.tokens, func(t Token) bool { return t.ID == id })
}

// createToken stores a token. An expired one is evicted only at the limit, because the workers that
// joined with it still renew their certificates. A preset token is never evicted, because a replica
// would store it again without its revocation.
func createToken(m *Machine, e *fsmpb.TokenCreated) error {
	digest, err := ids.DigestOf(e.Digest)
	if err != nil || e.Id == "" || m.tokenIndex(e.Id) >= 0 {
		return reject("token %q, want a unique ID and a digest", e.Id)
	}

	tokens := slices.Clone(m.tokens) // Readers may still hold the old list.
	if len(tokens) == maxTokens {
		i := slices.IndexFunc(tokens, func(t Token) bool {
			return t.Expires != Never && (t.Revoked || t.Expires <= e.Created)
		})
		if i < 0 {
			return reject("the limit of %d valid tokens is reached; revoke one", maxTokens)
		}
		tokens = slices.Delete(tokens, i, i+1)
	}

	m.tokens = append(tokens, Token{
		ID: e.Id, Digest: digest, Expires: e.Expires, Revoked: e.Revoked, User: e.User, Pin: e.Pin,
	})
	return nil
}

func revokeToken(m *Machine, e *fsmpb.TokenRevoked) error {
	i := m.tokenIndex(e.Id)
	if i < 0 {
		return reject("no token has the ID %q", e.Id)
	}
	m.tokens = slices.Clone(m.tokens)
	m.tokens[i].Revoked = true
	return nil
}

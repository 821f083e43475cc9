package fsm

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
)

func tokenCreated(id string, created, expires int64) *fsmpb.Entry {
	digest := ids.Sum([]byte(id))
	e := &fsmpb.TokenCreated{Id: id, Digest: digest[:], Created: created, Expires: expires}
	return &fsmpb.Entry{Body: &fsmpb.Entry_TokenCreated{TokenCreated: e}}
}

func tokenRevoked(id string) *fsmpb.Entry {
	return &fsmpb.Entry{Body: &fsmpb.Entry_TokenRevoked{TokenRevoked: &fsmpb.TokenRevoked{Id: id}}}
}

func TestTokensOutliveTheJobAndSnapshots(t *testing.T) {
	m := New()
	mustApply(t, m, tokenCreated("a", 0, 10), tokenCreated("b", 20, 30), tokenRevoked("b"),
		job(1, 1), generation(1, 0, "w"), step(1, 1), finish())
	mustReject(t, m, "a duplicate", tokenCreated("a", 0, 99), "want a unique ID")
	mustReject(t, m, "an unknown token", tokenRevoked("c"), "no token has the ID")
	want := []Token{
		{ID: "a", Digest: ids.Sum([]byte("a")), Expires: 10},
		{ID: "b", Digest: ids.Sum([]byte("b")), Expires: 30, Revoked: true},
	}
	assert.Equal(t, want, restored(t, m).Tokens())
}

func TestOnlyInvalidTokensAreEvicted(t *testing.T) {
	m := New()
	for i := range maxTokens {
		mustApply(t, m, tokenCreated(fmt.Sprint(i), 0, 2000-int64(i)))
	}
	mustReject(t, m, "one token too many", tokenCreated("x", 0, 5000), "revoke one")
	mustApply(t, m, tokenRevoked("7"), tokenCreated("x", 0, 5000), tokenCreated("y", 1000, 5000))
	for id, want := range map[string]bool{"0": true, "7": false, "999": true, "1000": false, "x": true, "y": true} {
		_, found := m.Token(id)
		assert.Equalf(t, want, found, "token %s is stored", id)
	}
}

func TestRevokedPresetTokenIsKept(t *testing.T) {
	m := New()
	mustApply(t, m, tokenCreated("preset", 0, Never), tokenRevoked("preset"))
	for i := range 2 * maxTokens {
		mustApply(t, m, tokenCreated(fmt.Sprint(i), 10, 10))
	}
	token, _ := m.Token("preset")
	assert.True(t, token.Revoked)
}

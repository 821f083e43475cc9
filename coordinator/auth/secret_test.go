package auth

import (
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	testSecret  = "5c1f0e7ab94d2386f7a0c3e19b5d8842"
	otherSecret = "5c1f0e7ab94d2386f7a0c3e19b5d8843"
)

func mustParseSecret(t *testing.T, text string) *Secret {
	t.Helper()
	s, err := ParseSecret(text)
	require.NoError(t, err)
	return s
}

func TestWeakSecretsAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"":              "has 0 digits",
		testSecret[:31]: "has 31 digits",
		"correct-horse-battery-staple-for-our-cluster":     "is not hexadecimal",
		testSecret + " " + testSecret:                      "is not hexadecimal",
		strings.Repeat("0", 64):                            "follows a pattern",
		strings.Repeat("deadbeef", 8):                      "follows a pattern",
		strings.Repeat("0123456789abcdef", 4):              "follows a pattern",
		"0123456789abcdeffedcba9876543210":                 "follows a pattern",
		"00112233445566778899aabbccddeeff":                 "follows a pattern",
		"000102030405060708090a0b0c0d0e0f":                 "follows a pattern",
		"0f1e2d3c4b5a69788796a5b4c3d2e1f0":                 "follows a pattern",
		mustParseSecret(t, testSecret).NewToken().Reveal(): "is not hexadecimal",
	} {
		_, err := ParseSecret(text)
		require.ErrorContains(t, err, want, text)
		assert.ErrorContains(t, err, "openssl rand -hex 32", text)
		if text != "" {
			assert.NotContains(t, err.Error(), text)
		}
	}
}

func TestRandomSecretsAreAccepted(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	fewest := minSecretDigits
	for range 100_000 {
		var raw [minSecretDigits / 2]byte
		_, _ = random.Read(raw[:])
		fewest = min(fewest, irregularDigits(hex.EncodeToString(raw[:])))
	}
	assert.Greater(t, fewest, minIrregularDigits+2, "want a margin")
}

// Replicas of different versions must derive the same key. The value was computed with OpenSSL.
func TestDerivedKey(t *testing.T) {
	key, err := mustParseSecret(t, " "+strings.ToUpper(testSecret)+"\n").ca.Key.Bytes()
	require.NoError(t, err)
	assert.Equal(t, "ee4ecd8f8ae9b24a25131f6badfa3120492ff89c9ed2d74578e998d0dccf763d", hex.EncodeToString(key))
}

func TestReplicasShareOnlyTheSecret(t *testing.T) {
	replica := func(text string, now time.Time) *Transport {
		clock := func() time.Time { return now }
		ca, err := mustParseSecret(t, text).OpenAuthority(t.TempDir(), clock)
		require.NoError(t, err)
		secure, err := openWithClock(ca.Files, clock, Plain(nil).log)
		require.NoError(t, err)
		return secure.ForPeer(Replica)
	}
	verify := func(client, server *Transport) error {
		return client.verifyChain([]*x509.Certificate{server.Leaf()}, "10.0.0.1")
	}

	a := replica(testSecret, start)
	b := replica(testSecret, time.Unix(1, 0))
	assert.NoError(t, verify(a, b))
	assert.NoError(t, verify(b, a), "with a clock that was never set")
	assert.NotEqual(t, pinOf(a.Leaf()), pinOf(b.Leaf()), "the replicas have the same key")
	assert.ErrorAs(t, verify(a, replica(otherSecret, start)), new(x509.UnknownAuthorityError))
}

func TestCheckToken(t *testing.T) {
	secret := mustParseSecret(t, testSecret)
	ca, err := secret.OpenAuthority(t.TempDir(), time.Now)
	require.NoError(t, err)

	token := secret.NewToken()
	assert.NoError(t, ca.CheckToken(token))
	assert.NotEqual(t, token.secret, secret.NewToken().secret, "a token's secret is not random")
	assert.ErrorContains(t, ca.CheckToken(mustParseSecret(t, otherSecret).NewToken()), "pins another CA")

	token.secret = strings.Repeat("A", 26)
	assert.ErrorContains(t, ca.CheckToken(token), "follows a pattern")
	assert.Len(t, fmt.Sprintf("%+v", secret), 12, "formatting shows more than the fingerprint")
}

func FuzzParseSecret(f *testing.F) {
	f.Add(testSecret)
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := ParseSecret(text); err == nil {
			assert.Regexp(t, `^[[:xdigit:]]{32,}$`, strings.TrimSpace(text))
		}
	})
}

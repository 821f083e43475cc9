package auth

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base32"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// DefaultTokenTTL is how long new workers may join with a token, unless its creator chooses.
const DefaultTokenTTL = 24 * time.Hour

// minIrregularTokenDigits is like minIrregularDigits for the 26 digits of a token's secret.
const minIrregularTokenDigits = 14

// Token is a join token of the form dpt1.ID.SECRET.PIN. The secret has 130 random bits and
// authenticates the worker. The pin is the SHA-256 of the CA's public key and authenticates the
// coordinator, like kubeadm's --discovery-token-ca-cert-hash.
type Token struct {
	ID          string // ID is public, and identifies the token in logs and for revocation.
	secret, pin string
}

var tokenPattern = regexp.MustCompile(`^dpt1\.([0-9a-f]{8})\.([A-Z2-7]{26,})\.([A-Z2-7]{52})$`)

// ParseToken parses the result of [Token.Reveal], ignoring surrounding white space. Its error does
// not quote the text.
func ParseToken(text string) (Token, error) {
	m := tokenPattern.FindStringSubmatch(strings.TrimSpace(text))
	if m == nil {
		return Token{}, errors.New("the join token is malformed, want dpt1.ID.SECRET.PIN; copy the whole token")
	}
	return Token{ID: m[1], secret: m[2], pin: m[3]}, nil
}

// NewToken returns a random token that pins this CA.
func (a *Authority) NewToken() Token { return newToken(a.ca.Cert) }

func newToken(ca *x509.Certificate) Token {
	var id [4]byte
	rand.Read(id[:])
	return Token{ID: fmt.Sprintf("%x", id), secret: rand.Text(), pin: pinOf(ca)}
}

// DeriveToken returns a token that depends only on the CA's key and a label, by HMAC-SHA256. The label
// need not be secret, so a command can repeat a token without storing it.
func (a *Authority) DeriveToken(label string) Token {
	key, _ := a.ca.Key.Bytes() // The key has been parsed.
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte("dpt token v1 " + label))
	sum := mac.Sum(nil)

	const idBytes, secretDigits = 4, 26
	secret := base32.StdEncoding.EncodeToString(sum[idBytes:])[:secretDigits]
	return Token{ID: fmt.Sprintf("%x", sum[:idBytes]), secret: secret, pin: a.Pin()}
}

// Pin returns the hash of the public key that identifies this CA.
func (a *Authority) Pin() string { return pinOf(a.ca.Cert) }

// IsPinnedBy reports whether a token was made for this CA.
func (a *Authority) IsPinnedBy(t Token) bool { return t.pin == a.Pin() }

// CheckToken returns an error unless a token that was generated in advance pins this CA and has a
// secret that looks random.
func (a *Authority) CheckToken(t Token) error {
	const remedy = "run dpt token generate with the coordinator's secret, or on its machine if it has none"
	switch {
	case !a.IsPinnedBy(t):
		return fmt.Errorf("join token %s pins another CA; %s", t.ID, remedy)
	case irregularDigits(t.secret) < minIrregularTokenDigits:
		return fmt.Errorf("the secret of join token %s follows a pattern; %s", t.ID, remedy)
	}
	return nil
}

// Reveal returns the whole token, including its secret.
func (t Token) Reveal() string { return "dpt1." + t.ID + "." + t.secret + "." + t.pin }

// String returns only the ID, so that formatting a token does not disclose it.
func (t Token) String() string { return t.ID }

// Digest returns the value that the coordinator stores instead of the token.
func (t Token) Digest() [sha256.Size]byte { return sha256.Sum256([]byte(t.Reveal())) }

func pinOf(ca *x509.Certificate) string {
	sum := sha256.Sum256(ca.RawSubjectPublicKeyInfo)
	return base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(sum[:])
}

// tokenScheme is the scheme of the URI that names the token for which a certificate was issued.
const tokenScheme = "dpt-token"

// TokenOf returns the ID of the token for which a certificate was issued, or "".
func TokenOf(c *x509.Certificate) string {
	for _, u := range c.URIs {
		if u.Scheme == tokenScheme {
			return u.Opaque
		}
	}
	return ""
}

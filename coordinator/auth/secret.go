package auth

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/dptune/dpt/internal/net/certs"
)

const (
	// minSecretDigits is the length of a 128-bit secret.
	minSecretDigits = 32
	// minIrregularDigits is how many digits must not continue a pattern. In a random secret of the
	// minimum length, about 30 do not.
	minIrregularDigits = 18
)

// always is the validity of the certificates that derive from a secret or a stored key. They are as
// permanent as that, so peers accept each other whatever their clocks say.
var always = certs.Validity{From: time.Unix(0, 0), Until: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)}

// Secret is the value that all replicas of a cluster share. Each derives the same CA from it, so it
// is never sent, and it grants every role.
type Secret struct {
	ca     *certs.KeyPair
	digits *string // Formatting a Secret does not follow the pointer.
}

// ParseSecret parses at least 32 random hexadecimal digits, ignoring case and surrounding white
// space. Anyone can test a guess against the CA's public key, so it rejects passwords and patterns.
// Its error does not quote the text.
func ParseSecret(text string) (*Secret, error) {
	digits := strings.ToLower(strings.TrimSpace(text))
	switch {
	case strings.Trim(digits, "0123456789abcdef") != "":
		return nil, weakSecret("is not hexadecimal")
	case len(digits) < minSecretDigits:
		return nil, weakSecret(fmt.Sprintf("has %d digits", len(digits)))
	case irregularDigits(digits) < minIrregularDigits:
		return nil, weakSecret("follows a pattern")
	}

	key, err := deriveKey(digits)
	if err != nil {
		return nil, err
	}

	ca, err := certs.NewCAWithKey("dpt CA of a shared secret", key, always)
	if err != nil {
		return nil, err
	}
	return &Secret{ca, &digits}, nil
}

func weakSecret(problem string) error {
	return fmt.Errorf("the secret %s, want at least %d random hexadecimal digits; generate one with: "+
		"(umask 077; openssl rand -hex 32 > secret)", problem, minSecretDigits)
}

// irregularDigits counts the digits that do not continue a pattern. It also considers the even and
// the odd positions separately, which reveals runs of bytes such as 001122 and 000102.
func irregularDigits(digits string) int {
	var halves [2][]byte
	for i := range len(digits) {
		halves[i%2] = append(halves[i%2], digits[i])
	}

	interleaved := irregularInSequence(string(halves[0])) + irregularInSequence(string(halves[1]))
	return min(irregularInSequence(digits), interleaved)
}

// irregularInSequence counts the digits that neither continue a run such as 000 or 123 nor end a
// group of three that occurred earlier.
func irregularInSequence(digits string) int {
	count := 2
	for i := 2; i < len(digits); i++ {
		run := digits[i]-digits[i-1] == digits[i-1]-digits[i-2]
		repeated := strings.Contains(digits[:i], digits[i-2:i+1])
		if !run && !repeated {
			count++
		}
	}
	return count
}

// deriveKey derives a P-256 key with HKDF-SHA256 (RFC 5869) and rejection sampling (FIPS 186-5,
// appendix A.2.2). A candidate is out of range with a probability of 2^-32.
func deriveKey(secret string) (*ecdsa.PrivateKey, error) {
	for attempt := 0; ; attempt++ {
		scalar, err := hkdf.Key(sha256.New, []byte(secret), nil, fmt.Sprintf("dpt CA key v1 %d", attempt), 32)
		if err != nil {
			return nil, fmt.Errorf("derive the CA's key: %w", err)
		}
		if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), scalar); err == nil {
			return key, nil
		}
	}
}

// String returns a public fingerprint, so that formatting a secret does not disclose it.
func (s *Secret) String() string { return strings.ToLower(pinOf(s.ca.Cert)[:12]) }

// Reveal returns the text from which ParseSecret restores the secret.
func (s *Secret) Reveal() string { return *s.digits }

// NewToken returns a random token that pins the secret's CA.
func (s *Secret) NewToken() Token { return newToken(s.ca.Cert) }

// NewSecret returns a random secret, for peers within one process and its subprocesses.
func NewSecret() (*Secret, error) {
	var random [32]byte
	rand.Read(random[:])
	return ParseSecret(hex.EncodeToString(random[:]))
}

// Transport returns credentials with every role. Their key exists only in memory. log may be nil.
func (s *Secret) Transport(log *slog.Logger) (*Transport, error) {
	leaf, err := certs.Issue(s.ca, coordinatorHosts, coordinatorRoles, always)
	if err != nil {
		return nil, err
	}
	cert, err := tls.X509KeyPair(leaf.CertPEM, leaf.KeyPEM)
	if err != nil {
		return nil, err
	}

	roots := x509.NewCertPool()
	roots.AddCert(s.ca.Cert)
	secure := Plain(log)
	secure.source = &source{lastValid: &material{cert: cert, roots: roots}}
	secure.policy = DefaultPolicy
	return secure, nil
}

// Package ids defines the identifiers shared by coordinators and workers. It has no dependencies
// within the project.
package ids

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"strconv"
	"strings"

	"lukechampine.com/blake3"
)

// Step counts committed optimizer steps. Step s is the s-th update; the state "after step 0" is the
// initial one.
type Step int64

// Generation identifies a group with fixed membership. It increases monotonically.
type Generation uint64

// Digest is a 256-bit hash: BLAKE3 for a trainer state, and SHA-256 for everything else.
type Digest [sha256.Size]byte

// Sum returns the digest of data other than a trainer state.
func Sum(data []byte) Digest { return sha256.Sum256(data) }

// SumState returns the digest of an encoded trainer state, which equals optim.State.Digest.
func SumState(state []byte) Digest { return blake3.Sum256(state) }

// NewStateHash returns a hash that computes [SumState] of a stream.
func NewStateHash() hash.Hash { return blake3.New(len(Digest{}), nil) }

// String returns the digest as 64 lowercase hexadecimal digits.
func (d Digest) String() string { return hex.EncodeToString(d[:]) }

// Short returns the first 12 hexadecimal digits, for messages.
func (d Digest) Short() string { return hex.EncodeToString(d[:6]) }

// DigestOf converts b to a digest. It returns an error unless b has 32 bytes.
func DigestOf(b []byte) (Digest, error) {
	var d Digest
	if len(b) != len(d) {
		return d, fmt.Errorf("digest of %d bytes, want %d", len(b), len(d))
	}
	copy(d[:], b)
	return d, nil
}

// ParseDigest parses the output of [Digest.String]. It rejects uppercase digits.
func ParseDigest(text string) (Digest, error) {
	b, err := hex.DecodeString(text)
	if err != nil || text != hex.EncodeToString(b) {
		return Digest{}, fmt.Errorf("digest %q, want %d lower-case hexadecimal digits", text, 2*sha256.Size)
	}
	return DigestOf(b)
}

// Blob references a trainer state that is stored as a file because it is too large for a log entry.
type Blob struct {
	Digest Digest
	Size   int64 // The size in bytes; 0 means no blob.
}

// NewJobID returns a random ID for a job.
func NewJobID() string {
	var id [8]byte
	_, _ = rand.Read(id[:]) // It never fails.
	return hex.EncodeToString(id[:])
}

// ResumedID returns the ID that a job gets when it is resumed: ID.1, ID.2 and so on. A final status
// therefore remains final for each ID.
func ResumedID(id string) string {
	base, suffix, _ := strings.Cut(id, ".")
	n, _ := strconv.Atoi(suffix)
	return base + "." + strconv.Itoa(n+1)
}

// OriginalID returns the ID that a job had before it was first resumed.
func OriginalID(id string) string {
	base, _, _ := strings.Cut(id, ".")
	return base
}

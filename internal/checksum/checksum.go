// Package checksum implements a linear checksum of vectors of signed 128-bit integers: their dot
// product with pseudorandom 64-bit coefficients, computed exactly.
//
// The checksum of a sum of vectors is the sum of their checksums. An error that does not depend on
// the key is undetected with probability at most 2^-64. Whoever knows the key can construct an
// undetected error, so the checksum is not a MAC.
package checksum

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/bits"
	"math/rand/v2"
)

// Sum is a checksum: a 256-bit integer in two's complement, least significant word first. The zero
// value is the checksum of a vector of zeros.
type Sum [4]uint64

// Plus returns s+o.
func (s Sum) Plus(o Sum) Sum {
	var carry uint64
	for i := range s {
		s[i], carry = bits.Add64(s[i], o[i], carry)
	}
	return s
}

// Minus returns s-o.
func (s Sum) Minus(o Sum) Sum {
	var borrow uint64
	for i := range s {
		s[i], borrow = bits.Sub64(s[i], o[i], borrow)
	}
	return s
}

// Bytes returns the little-endian encoding of s.
func (s Sum) Bytes() (b []byte) {
	for _, word := range s {
		b = binary.LittleEndian.AppendUint64(b, word)
	}
	return b
}

// Parse is the inverse of [Sum.Bytes].
func Parse(b []byte) (s Sum, err error) {
	if len(b) != 8*len(s) {
		return s, fmt.Errorf("a checksum of %d bytes, want %d", len(b), 8*len(s))
	}
	for i := range s {
		s[i] = binary.LittleEndian.Uint64(b[8*i:])
	}
	return s, nil
}

// Key determines the coefficients.
type Key [32]byte

// Derive returns the nth of a series of independent keys.
func (k Key) Derive(n uint64) Key {
	return sha256.Sum256(binary.LittleEndian.AppendUint64(k[:], n))
}

// blockSize is the number of coefficients that come from one derived key. It bounds the cost of
// starting in the middle of a vector.
const blockSize = 1024

// Hasher computes the checksum of consecutive elements of a vector. The others count as zero.
type Hasher struct {
	key          Key
	index        int // The index of the next element.
	coefficients rand.ChaCha8
	sum          Sum
}

// NewHasher returns a Hasher whose first element has the given index.
func NewHasher(key Key, index int) *Hasher {
	h := &Hasher{key: key, index: index}
	h.seed()
	for range index % blockSize {
		h.coefficients.Uint64()
	}
	return h
}

func (h *Hasher) seed() { h.coefficients.Seed(h.key.Derive(uint64(h.index / blockSize))) }

// Add appends the element hi·2^64 + lo, where hi is in two's complement.
func (h *Hasher) Add(lo, hi uint64) {
	r := h.coefficients.Uint64()
	h.index++
	if h.index%blockSize == 0 {
		h.seed()
	}

	// The product has the words p0 to p2, and the sign of the element. A negative element is 2^128
	// less than its unsigned value.
	p1, p0 := bits.Mul64(r, lo)
	p2, middle := bits.Mul64(r, hi)
	p1, carry := bits.Add64(p1, middle, 0)
	signMask := uint64(int64(hi) >> 63)
	p2, negative := bits.Sub64(p2+carry, r&signMask, 0)

	// This is Sum.Plus, whose copies would take most of the time.
	h.sum[0], carry = bits.Add64(h.sum[0], p0, 0)
	h.sum[1], carry = bits.Add64(h.sum[1], p1, carry)
	h.sum[2], carry = bits.Add64(h.sum[2], p2, carry)
	h.sum[3] += carry - negative
}

// Sum returns the checksum of the elements so far.
func (h *Hasher) Sum() Sum { return h.sum }

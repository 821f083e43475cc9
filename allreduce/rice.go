package allreduce

import (
	"encoding/binary"
	"fmt"
	"math/bits"
)

// The elements of a rounded block are small multiples of its unit, and most are -1, 0 or 1. A Rice
// block (Rice, 1979) encodes up to roundingBlock of them losslessly, with these fields at byte
// offsets 0, 1, 2 and 4:
//
//	0  shift, 0 to 127: every element is a multiple of 2^shift units
//	1  riceFlag + k, where k is less than riceBits
//	2  the number of bytes that follow, uint16
//	4  one code per element, least significant bit first, padded with zeros to a whole byte
//
// An element is divided by 2^shift and mapped to z by the zigzag order 0, -1, 1, -2 and so on. Its
// code is z>>k zeros, a one and the low k bits of z. If that would take riceEscape zeros or more,
// it is riceEscape zeros and z in riceBits bits.
const (
	riceFlag   = 0x80
	riceHeader = 4
	riceEscape = 16
	riceBits   = 30
)

// isRice reports whether data, which has at least blockHeader bytes, starts with a Rice block.
func isRice(data []byte) bool { return data[1]&riceFlag != 0 }

// riceSize returns the size of the first block of data, including its header.
func riceSize(data []byte) int { return riceHeader + int(binary.LittleEndian.Uint16(data[2:])) }

// checkRiceHeader validates the header of the first block of data. unpackRice validates its codes.
func checkRiceHeader(data []byte) error {
	if len(data) < riceHeader || len(data) < riceSize(data) {
		return errTruncated
	}
	if shift, k := data[0], data[1]&^riceFlag; shift > 127 || k >= riceBits {
		return fmt.Errorf("a Rice block has shift %d and parameter %d, want at most 127 and %d", shift, k, riceBits-1)
	}
	return nil
}

// packRice encodes words at b[n:] and returns the end offset. It may overwrite up to slack bytes
// beyond it. It reports false if all words are zero, or if one has too many significant bits.
func packRice(b []byte, n int, words []word) (end int, ok bool) {
	var set word
	for _, w := range words {
		set.lo |= w.lo
		set.hi |= w.hi
	}
	if set == (word{}) {
		return n, false
	}
	shift := uint(bits.TrailingZeros64(set.lo))
	if set.lo == 0 {
		shift += uint(bits.TrailingZeros64(set.hi))
	}

	var buffer [roundingBlock]uint64
	zigzags := buffer[:len(words)]
	var sum uint64
	for i, w := range words {
		w = w.shiftedRight(shift)
		sign := uint64(int64(w.hi) >> 63)
		if w.hi != sign || (w.lo^sign)>>(riceBits-1) != 0 {
			return n, false
		}
		zigzags[i] = w.lo<<1 ^ sign
		sum += zigzags[i]
	}

	// The best k is close to the logarithm of the mean.
	k := uint(max(0, bits.Len64(sum/uint64(len(words)))-1))
	out := bitWriter{data: b, end: n + riceHeader}
	for _, z := range zigzags {
		if zeros := uint(z >> k); zeros < riceEscape {
			low := z & (1<<k - 1)
			out.write((low<<1|1)<<zeros, zeros+1+k)
		} else {
			out.write(z<<riceEscape, riceEscape+riceBits)
		}
	}

	end = out.end + int(out.count+7)/8
	b[n] = byte(shift)
	b[n+1] = riceFlag | byte(k)
	binary.LittleEndian.PutUint16(b[n+2:], uint16(end-n-riceHeader))
	return end, true
}

// bitWriter appends bits to data[:end], least significant first.
type bitWriter struct {
	data    []byte
	end     int
	pending uint64 // pending holds the bits of the incomplete byte at data[end].
	count   uint   // count is the number of pending bits, which is less than 8.
}

// write appends the low width bits of code, at most 56. It overwrites the 8 bytes at data[end].
func (w *bitWriter) write(code uint64, width uint) {
	w.pending |= code << w.count
	w.count += width
	binary.LittleEndian.PutUint64(w.data[w.end:], w.pending)

	bytes := w.count / 8
	w.end += int(bytes)
	w.pending >>= 8 * bytes
	w.count %= 8
}

// unpackRice decodes the first block of data, whose header is valid, into words. It returns the
// remaining data, or an error unless the codes fill the block exactly.
func unpackRice(words []word, data []byte) (rest []byte, _ error) {
	shift := uint(data[0])
	k := uint(data[1] &^ riceFlag)
	codes := data[riceHeader:riceSize(data)]

	var position uint // The position is in bits.
	for i := range words {
		window := bitsAt(codes, position)
		var z uint64
		if zeros := uint(bits.TrailingZeros64(window)); zeros < riceEscape {
			z = uint64(zeros)<<k | window>>(zeros+1)&(1<<k-1)
			position += zeros + 1 + k
		} else {
			z = window >> riceEscape & (1<<riceBits - 1)
			position += riceEscape + riceBits
		}

		sign := -(z & 1)
		words[i] = word{lo: z>>1 ^ sign, hi: sign}.shiftedUp(shift)
	}

	if used := int(position+7) / 8; used != len(codes) {
		return nil, fmt.Errorf("a Rice block has %d bytes, but its %d codes take %d", len(codes), len(words), used)
	}
	return data[riceSize(data):], nil
}

// bitsAt returns at least 57 bits of data from the given bit position. Zeros follow the data.
func bitsAt(data []byte, position uint) uint64 {
	data = data[min(int(position/8), len(data)):]
	if len(data) < 8 {
		var padded [8]byte
		copy(padded[:], data)
		return binary.LittleEndian.Uint64(padded[:]) >> (position % 8)
	}
	return binary.LittleEndian.Uint64(data) >> (position % 8)
}

package fixed

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"
)

// The elements of a rounded block are small multiples of its unit. A run encodes consecutive blocks
// losslessly as the rows of a matrix, with these fields at byte offsets 0, 1, 2 and 6:
//
//	0  the number of blocks, 1 to maxRunBlocks
//	1  runFlag + the number of columns, 1 to maxColumns
//	2  the number of bytes that follow, uint32
//	6  a byte per block, its shift, 0 to 127: its elements are multiples of 2^shift units
//
// Rice codes (Rice, 1979) follow, least significant bit first and padded with zeros to a whole
// byte: the weights of predict.go, and then its residuals, column by column. Each of the two is
// divided into groups of riceGroup values, which begin with a parameter k of parameterBits bits.
// A value is mapped to z by the zigzag order 0, -1, 1, -2 and so on. Its code is z>>k zeros, a one
// and the low k bits of z. If that would take riceEscape zeros or more, it is riceEscape zeros and
// z in 32 bits.
const (
	runFlag       = 0x80
	runHeader     = 6
	maxRunBlocks  = 64
	riceGroup     = 128
	parameterBits = 5
	riceEscape    = 16
)

// isRun reports whether data, which has at least blockHeader bytes, starts with a run.
func isRun(data []byte) bool { return data[1]&runFlag != 0 }

// runSize returns the size of the run at the start of data, including its header.
func runSize(data []byte) int { return runHeader + int(binary.LittleEndian.Uint32(data[2:])) }

// checkRunHeader validates the run at the start of data, which may have up to n elements, apart
// from its codes.
func checkRunHeader(data []byte, n int) error {
	if len(data) < runHeader || len(data) < runSize(data) || runSize(data) < runHeader+int(data[0]) {
		return errTruncated
	}

	blocks := int(data[0])
	if most := min(maxRunBlocks, blocksOf(n)); blocks < 1 || blocks > most {
		return fmt.Errorf("a run has %d blocks, want 1 to %d", blocks, most)
	}
	if columns := data[1] &^ runFlag; columns < 1 || columns > maxColumns {
		return fmt.Errorf("a run has %d columns, want 1 to %d", columns, maxColumns)
	}
	if shift := slices.Max(data[runHeader:][:blocks]); shift > 127 {
		return fmt.Errorf("a run has shift %d, want at most 127", shift)
	}
	return nil
}

// pack encodes words as a run at b[n:] and returns the end offset. It may overwrite up to Slack
// bytes beyond it. It reports false if a word has too many significant bits.
func (m *matrix) pack(b []byte, n int, words []word, columns int) (end int, ok bool) {
	m.resize(len(words), columns)
	shifts := b[n+runHeader:][:blocksOf(len(words))]
	for i := range shifts {
		lo := i * RoundingBlock
		hi := min(lo+RoundingBlock, len(words))
		shifts[i], ok = toMultiples(m.elements[lo:hi], words[lo:hi])
		if !ok {
			return n, false
		}
	}

	m.toResiduals()
	out := bitWriter{data: b, end: n + runHeader + len(shifts)}
	out.writeCodes(m.weights)
	out.writeCodes(m.residuals)
	end = out.end + int(out.count+7)/8

	b[n] = byte(len(shifts))
	b[n+1] = runFlag | byte(columns)
	binary.LittleEndian.PutUint32(b[n+2:], uint32(end-n-runHeader))
	return end, true
}

// toMultiples divides words by the largest power of two that divides them all, and returns its
// exponent. It reports false unless the quotients fit.
func toMultiples(multiples []int32, words []word) (shift uint8, ok bool) {
	var set word
	for _, w := range words {
		set.lo |= w.lo
		set.hi |= w.hi
	}
	shift = uint8(bits.TrailingZeros64(set.lo))
	if set.lo == 0 {
		shift += uint8(min(63, bits.TrailingZeros64(set.hi)))
	}

	var lost uint64
	multiples = multiples[:len(words)]
	if shift >= 64 { // This is the usual case, because few gradients have a unit below 2^-32.
		for i := range words {
			v := int64(words[i].hi) >> (shift & 63)
			lost |= uint64(v ^ int64(int32(v)))
			multiples[i] = int32(v)
		}
		return shift, lost == 0
	}

	for i, w := range words {
		w = w.shiftedRight(uint(shift))
		v := int64(int32(w.lo))
		lost |= (w.lo ^ uint64(v)) | (w.hi ^ uint64(v>>63))
		multiples[i] = int32(v)
	}
	return shift, lost == 0
}

// fromMultiples is the inverse of toMultiples.
func fromMultiples(words []word, multiples []int32, shift uint8) {
	words = words[:len(multiples)]
	unit := shiftedLeft(1, uint(shift))
	if shift >= 64 {
		for i, v := range multiples {
			words[i] = word{hi: uint64(v) * unit.hi}
		}
		return
	}

	for i, v := range multiples {
		words[i] = unit.times(int64(v))
	}
}

// unpack decodes the run at the start of data, whose header is valid, into words. It returns the
// remaining data, or an error unless the codes fill the run exactly.
func (m *matrix) unpack(words []word, data []byte) (rest []byte, _ error) {
	m.resize(len(words), int(data[1]&^runFlag))
	shifts := data[runHeader:][:data[0]]
	in := bitReader{data: data[runHeader+len(shifts) : runSize(data)]}
	in.readCodes(m.weights)
	in.readCodes(m.residuals)
	if used := int(in.position+7) / 8; used != len(in.data) {
		return nil, fmt.Errorf("a run has %d bytes of codes, but its %d elements take %d",
			len(in.data), len(words), used)
	}

	m.fromResiduals()
	for i, shift := range shifts {
		lo := i * RoundingBlock
		hi := min(lo+RoundingBlock, len(words))
		fromMultiples(words[lo:hi], m.elements[lo:hi], shift)
	}
	return data[runSize(data):], nil
}

func zigzag(v int32) uint64 { return uint64(uint32(v<<1 ^ v>>31)) }

// bitWriter appends bits to data[:end], least significant first.
type bitWriter struct {
	data    []byte
	end     int
	pending uint64 // pending holds the bits of the incomplete byte at data[end].
	count   uint   // count is the number of pending bits, which is less than 8.
}

// writeCodes appends the Rice codes of values. It overwrites up to 8 bytes beyond them.
func (w *bitWriter) writeCodes(values []int32) {
	for group := range slices.Chunk(values, riceGroup) {
		w.writeGroup(group)
	}
}

// writeGroup and readGroup work on copies of their fields, which can stay in registers. Masking a
// shift count lets the compiler omit its check for counts of 64 or more.
func (w *bitWriter) writeGroup(values []int32) {
	var sum uint64
	for _, v := range values {
		sum += zigzag(v)
	}
	k := uint(max(0, bits.Len64(sum/uint64(len(values)))-1)) & 31 // The best k is near log2 of the mean.

	data, end := w.data, w.end
	pending := w.pending | uint64(k)<<w.count
	count := w.count + parameterBits
	for _, v := range values {
		z := zigzag(v)
		zeros := uint(z >> k)
		code := (z&(1<<k-1)<<1 | 1) << (zeros & 63)
		width := zeros + 1 + k
		if zeros >= riceEscape {
			code = z << riceEscape
			width = riceEscape + 32
		}

		pending |= code << (count & 63)
		count += width
		binary.LittleEndian.PutUint64(data[end:end+8], pending)
		end += int(count / 8)
		pending >>= count & 56
		count %= 8
	}
	*w = bitWriter{data: data, end: end, pending: pending, count: count}
}

// bitReader reads the bits of data, and then zeros.
type bitReader struct {
	data     []byte
	position uint // position is in bits.
}

// windowBits is the smallest number of bits that bitsAt returns.
const windowBits = 57

// bitsAt returns the bits from the given position on.
func (r *bitReader) bitsAt(position uint) uint64 {
	data := r.data[min(int(position/8), len(r.data)):]
	if len(data) < 8 {
		var padded [8]byte
		copy(padded[:], data)
		data = padded[:]
	}
	return binary.LittleEndian.Uint64(data) >> (position % 8)
}

// readCodes is the inverse of writeCodes.
func (r *bitReader) readCodes(values []int32) {
	for group := range slices.Chunk(values, riceGroup) {
		r.readGroup(group)
	}
}

func (r *bitReader) readGroup(values []int32) {
	k := uint(r.bitsAt(r.position) % (1 << parameterBits))
	position := r.position + parameterBits

	var window uint64
	var reloadAt uint // From this position on, window may be too short for a code without an escape.
	for i := range values {
		if position >= reloadAt {
			window = r.bitsAt(position)
			reloadAt = position + windowBits - riceEscape - k
		}

		zeros := uint(bits.TrailingZeros64(window | 1<<riceEscape))
		z := uint32(zeros)<<k | uint32(window>>((zeros+1)&63))&(1<<k-1)
		width := zeros + 1 + k
		if zeros == riceEscape {
			z = uint32(r.bitsAt(position + riceEscape))
			width = riceEscape + 32
		}
		window >>= width & 63
		position += width
		values[i] = int32(z>>1 ^ -(z & 1))
	}
	r.position = position
}

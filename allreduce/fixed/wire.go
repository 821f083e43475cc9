package fixed

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"unsafe"
)

// The wire encoding is lossless. Sums of similar float32 values share leading sign bits and
// trailing zero bits, so only about 5 of an element's 16 bytes carry information. Elements are
// encoded in blocks of up to blockSize, with these fields at byte offsets 0, 1 and 2:
//
//	0  shift, 0 to 127: every element is a multiple of 2^shift units
//	1  width, 0 to 16
//	2  the elements divided by 2^shift, as little-endian two's complement of width bytes
//
// shift+8*width may exceed 128 by at most 7 bits. A block of zeros has width 0. Rounded elements
// use the runs of rice.go where they can.
const (
	wordSize    = 16 // This is an element's size in memory and its maximum encoded size.
	blockSize   = 32
	blockHeader = 2
	// Slack is how many bytes past an element the encoder and decoder may access.
	Slack = wordSize
)

var errTruncated = errors.New("the last block is truncated")

// MaxPacked returns the maximum encoded size of n elements.
func MaxPacked(n int) int { return wordSize*n + blockHeader*((n+blockSize-1)/blockSize) }

// MaxElements returns a number of elements whose encoding always fits in size bytes. They form whole
// blocks, unless only a partial block fits.
func MaxElements(size int) int {
	if blocks := size / MaxPacked(blockSize); blocks > 0 {
		return blocks * blockSize
	}
	return (size - blockHeader) / wordSize
}

// CheckPacked checks that the blocks of data hold exactly n elements.
func CheckPacked(data []byte, n int) error {
	total := len(data)
	for n > 0 {
		if len(data) < blockHeader {
			return errTruncated
		}

		if isRun(data) {
			if err := checkRunHeader(data, n); err != nil {
				return err
			}
			n -= min(n, elementsOf(data))
			data = data[runSize(data):]
			continue
		}

		shift, width := int(data[0]), int(data[1])
		if width > wordSize || shift > 127 || shift+8*width > 128+7 {
			return fmt.Errorf("a block has elements of %d bytes shifted by %d bits, want at most 128 bits",
				width, shift)
		}

		size := blockHeader + width*min(n, blockSize)
		if len(data) < size {
			return errTruncated
		}

		data = data[size:]
		n -= min(n, blockSize)
	}

	if len(data) != 0 {
		return fmt.Errorf("%d trailing bytes remain of %d", len(data), total)
	}
	return nil
}

// AppendSpan appends the encoding of the elements in [lo, hi).
func (a *Accumulator) AppendSpan(b []byte, lo, hi int) []byte {
	b = slices.Grow(b, MaxPacked(hi-lo)+Slack)
	n := len(b)
	for lo < hi {
		end, columns := a.rounding.run(lo, hi)
		words := a.words[lo:end]
		coded := false
		if columns > 0 {
			n, coded = a.matrix.pack(b[:cap(b)], n, words, columns)
		}
		if !coded {
			for block := range slices.Chunk(words, blockSize) {
				n = packBlock(b[:cap(b)], n, block)
			}
		}
		lo = end
	}
	return b[:n]
}

// packBlock encodes words at b[n:] and returns the end offset. It may overwrite up to Slack bytes
// beyond it.
func packBlock(b []byte, n int, words []word) int {
	// Find the highest bit that differs from the sign in any word, and the lowest bit that is set.
	// low accumulates the set bits, and high the bits that differ from the sign. The other half of
	// each is computed only if its first half is zero.
	var low, high word
	for i := range words {
		w := &words[i]
		low.lo |= w.lo
		high.hi |= w.hi ^ uint64(int64(w.hi)>>63)
	}

	length := 65 + bits.Len64(high.hi) // This includes the sign bit.
	if high.hi == 0 {
		for i := range words {
			high.lo |= words[i].lo ^ uint64(int64(words[i].hi)>>63)
		}
		length = 1 + bits.Len64(high.lo)
	}

	shift := bits.TrailingZeros64(low.lo)
	if low.lo == 0 {
		for i := range words {
			low.hi |= words[i].hi
		}
		if low.hi == 0 {
			b[n] = 0
			b[n+1] = 0
			return n + blockHeader
		}
		shift = 64 + bits.TrailingZeros64(low.hi)
	}

	// Each store writes a whole word and overwrites the previous store's excess bytes.
	width := max(1, (length-shift+7)/8)
	b[n] = byte(shift)
	b[n+1] = byte(width)
	n += blockHeader
	end := n + width*len(words)

	out := unsafe.Pointer(unsafe.SliceData(b[n : end+Slack]))
	// Masking a shift count with 63 lets the compiler omit its check for counts of 64 or more. For
	// the same reason, a shift by 64-s is split into shifts by 1 and 63-s.
	s := uint(shift) & 63
	switch {
	case width > 8:
		for i := range words {
			v := words[i].shiftedRight(uint(shift))
			store(out, v.lo)
			store(unsafe.Add(out, 8), v.hi)
			out = unsafe.Add(out, width)
		}
	case shift < 64:
		for i := range words {
			w := &words[i]
			store(out, w.lo>>(s&63)|w.hi<<1<<((63-s)&63))
			out = unsafe.Add(out, width)
		}
	default:
		for i := range words {
			store(out, uint64(int64(words[i].hi)>>(s&63)))
			out = unsafe.Add(out, width)
		}
	}

	return end
}

// block is an encoded block that CheckPacked has validated.
type block struct {
	shift, width int
	in           unsafe.Pointer // in points to the elements, followed by Slack bytes.
	padded       [wordSize*blockSize + Slack]byte
}

// next reads the header of the first block in data, which has n elements, and returns the remaining
// data.
func (b *block) next(data []byte, n int) []byte {
	b.shift = int(data[0])
	b.width = int(data[1])
	elements := data[blockHeader:]
	rest := elements[b.width*n:]
	if len(rest) < Slack {
		copy(b.padded[:], elements)
		elements = b.padded[:]
	}
	b.in = unsafe.Pointer(unsafe.SliceData(elements))
	return rest
}

// narrow reports whether the elements have at most 8 bytes and start in the low word.
func (b *block) narrow() bool { return b.width > 0 && b.width <= 8 && b.shift < 64 }

// word decodes element i.
func (b *block) word(i int) word {
	at := unsafe.Add(b.in, i*b.width)
	// unused is the number of high bits of the last 8-byte load that lie beyond the element.
	// Shifting left and then arithmetically right by it sign-extends the element.
	unused := uint(-8*b.width) & 63
	switch {
	case b.width == 0:
		return word{}
	case b.width <= 8:
		v := int64(load(at)<<unused) >> unused
		return word{lo: uint64(v), hi: uint64(v >> 63)}.shiftedUp(uint(b.shift))
	}
	hi := int64(load(unsafe.Add(at, 8))<<unused) >> unused
	return word{lo: load(at), hi: uint64(hi)}.shiftedUp(uint(b.shift))
}

// store and load access 8 bytes without a bounds check: their callers have checked the whole block.
func store(at unsafe.Pointer, v uint64) { binary.LittleEndian.PutUint64((*[8]byte)(at)[:], v) }
func load(at unsafe.Pointer) uint64     { return binary.LittleEndian.Uint64((*[8]byte)(at)[:]) }

// SetSpan decodes data that CheckPacked has accepted into the elements in [lo, hi). After an error
// their values are unspecified.
func (a *Accumulator) SetSpan(lo, hi int, data []byte) (err error) {
	var b block
	for lo < hi && err == nil {
		dst := a.words[lo:min(lo+elementsOf(data), hi)]
		if isRun(data) {
			data, err = a.matrix.unpack(dst, data)
		} else {
			data = b.next(data, len(dst))
			for i := range dst {
				dst[i] = b.word(i)
			}
		}
		lo += len(dst)
	}
	return err
}

// AddSpan is like SetSpan, but adds to the elements. It may return an *OverflowError.
func (a *Accumulator) AddSpan(lo, hi int, data []byte) (err error) {
	var b block
	for lo < hi && err == nil {
		dst := a.words[lo:min(lo+elementsOf(data), hi)]
		if isRun(data) {
			data, err = a.addRun(dst, lo, data)
		} else {
			data = b.next(data, len(dst))
			err = b.addTo(dst, lo)
		}
		lo += len(dst)
	}
	return err
}

// elementsOf returns the number of elements in data's first block or run, unless it is the last.
func elementsOf(data []byte) int {
	if isRun(data) {
		return int(data[0]) * RoundingBlock
	}
	return blockSize
}

// addRun adds the run at the start of data to dst, whose first element has the given index, and
// returns the remaining data.
func (a *Accumulator) addRun(dst []word, index int, data []byte) (rest []byte, err error) {
	a.terms = resized(a.terms, len(dst))
	rest, err = a.matrix.unpack(a.terms, data)
	if err != nil {
		return nil, err
	}

	for i := range dst {
		sum, overflow := dst[i].plus(a.terms[i])
		if overflow>>63 != 0 {
			return nil, &OverflowError{Index: index + i}
		}
		dst[i] = sum
	}
	return rest, nil
}

// addTo adds the block to dst, whose first element has the given index.
func (b *block) addTo(dst []word, index int) error {
	if !b.narrow() {
		for i := range dst {
			sum, overflow := dst[i].plus(b.word(i))
			if overflow>>63 != 0 {
				return &OverflowError{Index: index + i}
			}
			dst[i] = sum
		}
		return nil
	}

	// The common case is branch-free. The overflowing element is located only if there is one.
	// The loop inlines block.word, and writes its shifts as packBlock does.
	at := b.in
	unused := uint(-8*b.width) & 63
	shift := uint(b.shift) & 63
	var wrapped uint64

	for i := range dst {
		v := int64(load(at)<<(unused&63)) >> (unused & 63)
		sum, overflow := dst[i].plus(word{
			lo: uint64(v) << (shift & 63),
			hi: uint64(v >> 1 >> ((63 - shift) & 63)),
		})
		dst[i] = sum
		wrapped |= overflow
		at = unsafe.Add(at, b.width)
	}

	if wrapped>>63 != 0 {
		for i := range dst {
			before := dst[i].minus(b.word(i))
			if _, overflow := before.plus(b.word(i)); overflow>>63 != 0 {
				return &OverflowError{Index: index + i}
			}
		}
	}
	return nil
}

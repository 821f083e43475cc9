package tokenizer

import (
	"errors"
	"math"
	"slices"
)

// unigram finds the best segmentation of normalized text.
type unigram struct {
	pieces   *trie
	unk      int32
	unkScore float32
	bytes    *[256]int32 // bytes holds the IDs of the byte pieces, or nil without byte fallback.
}

const (
	// unkPenalty is how far below the worst piece an unknown character scores.
	unkPenalty = 10
	// rebaseAt is the score magnitude at which SentencePiece 0.2.2 and later renormalize open paths
	// to preserve float32 precision.
	rebaseAt = 100_000
)

// best is the Viterbi backpointer for a byte offset.
type best struct {
	score float32
	id    int32
	n     int32 // n is the length of the last piece, or 0 if no path ends here.
}

// lattice is the scratch memory of one search.
type lattice struct {
	ends []best
	back []int32
}

func newUnigram(s *spec) (*unigram, error) {
	u := &unigram{unk: s.unk, unkScore: math.MaxFloat32}
	var keys []trieKey
	for i, p := range s.pieces {
		k := trieKey{text: p.text, id: int32(i), score: p.score}
		switch {
		case p.kind == normal || s.norm.wordwise:
			u.unkScore = min(u.unkScore, p.score)
		case p.kind == userDefined:
			// User-defined pieces outscore all others, and longer ones score higher.
			k.score = float32(0.1 * float64(len(p.text)-1))
		default:
			continue
		}
		keys = append(keys, k)
	}

	if len(keys) == 0 {
		return nil, errors.New("no piece can be made from text, want at least one normal piece")
	}

	u.unkScore -= unkPenalty
	t, err := newTrie(keys)
	if err != nil {
		return nil, err
	}

	u.pieces = t
	if s.byteFallback {
		ids, err := s.byteIDs()
		if err != nil {
			return nil, err
		}
		u.bytes = &ids
	}

	return u, nil
}

// charLen maps the high nibble of a leading UTF-8 byte to the character's length.
var charLen = [16]uint8{1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 2, 2, 3, 4}

// appendIDs appends the Viterbi segmentation of normalized text. Tie-breaking and float32 summation
// order match SentencePiece's EncodeOptimized. A run of unknown characters becomes one unknown
// token.
func (u *unigram) appendIDs(dst []int32, text []byte, l *lattice) []int32 {
	u.search(text, l)
	return u.backtrack(dst, text, l)
}

// backtrack appends the pieces of the best path in l.
func (u *unigram) backtrack(dst []int32, text []byte, l *lattice) []int32 {
	back := l.back[:0]
	afterUnk := false
	for end := len(text); end > 0; {
		e := l.ends[end]
		start := end - int(e.n)
		switch {
		case e.id != u.unk:
			back = append(back, e.id)
		case u.bytes != nil:
			for i := end - 1; i >= start; i-- {
				back = append(back, u.bytes[text[i]])
			}
		case !afterUnk:
			back = append(back, e.id)
		}

		afterUnk = e.id == u.unk
		end = start
	}

	slices.Reverse(back)
	l.back = back
	return append(dst, back...)
}

// search fills l.ends[0..len(text)].
func (u *unigram) search(text []byte, l *lattice) {
	size := len(text)
	if cap(l.ends) <= size {
		l.ends = make([]best, size+1)
	} else {
		l.ends = l.ends[:size+1]
		clear(l.ends)
	}

	ends := l.ends
	units := u.pieces.units
	root := units[0].base
	for start := 0; start < size; {
		if s := ends[start].score; s < -rebaseAt || s > rebaseAt {
			u.rebase(ends, start)
		}

		sofar := ends[start].score
		width := min(int(charLen[text[start]>>4]), size-start)
		whole := false // This is set if a piece matches exactly this character.
		cur := uint32(0)
		base := root

		for i, c := range text[start:] {
			next := base ^ uint32(c)
			n := &units[next]
			if n.check != cur {
				break
			}

			cur = next
			base = n.base
			if n.id < 0 {
				continue
			}

			length := i + 1
			score := n.score + sofar
			if e := &ends[start+length]; e.n == 0 || score > e.score {
				*e = best{score: score, id: n.id, n: int32(length)}
			}
			if length == width {
				whole = true
			}
		}

		if !whole {
			score := u.unkScore + sofar
			if e := &ends[start+width]; e.n == 0 || score > e.score {
				*e = best{score: score, id: u.unk, n: int32(width)}
			}
		}
		start += width
	}
}

// rebase subtracts the score at start from every path that ends at or after start.
func (u *unigram) rebase(ends []best, start int) {
	by := ends[start].score
	last := min(len(ends)-1, start+max(u.pieces.maxLen, 4))
	for i := start; i <= last; i++ {
		if i == start || ends[i].n != 0 {
			ends[i].score -= by
		}
	}
}

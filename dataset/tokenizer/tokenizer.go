package tokenizer

import (
	"slices"
	"sort"
	"strings"
)

// Tokenizer converts between text and token IDs. It is safe for concurrent use.
type Tokenizer interface {
	// Encode returns the non-nil token IDs of text, without adding special tokens. Those in the
	// text map to their IDs.
	Encode(text string) []int32

	// Decode converts IDs to text, skipping special tokens and out-of-range IDs. It keeps the unknown
	// token, because "n < 5" would otherwise become "n  5", which looks complete.
	Decode(ids []int32) string

	// VocabSize returns the number of token IDs. A model's embedding table may be padded beyond it.
	VocabSize() int

	PadID() int32
	EOSID() int32
	UnkID() int32 // UnkID is -1 if there is no unknown token.

	// Digest identifies everything that Encode and Decode depend on: pieces,
	// scores, kinds, normalizer and special tokens. A spiece.model and the
	// tokenizer.json made from it have the same digest.
	Digest() [32]byte
}

// eosKeeper is implemented by a tokenizer that adds no second </s> to ids that
// already end with one.
type eosKeeper interface {
	keepsEOS() bool
}

// EncodeTruncated returns at most max IDs ending in </s>, like Transformers with truncation=True.
// It returns no IDs if max < 1.
//
// As in Transformers, T5 appends </s> even if the text already ends with it, but ByT5 does not.
func EncodeTruncated(t Tokenizer, text string, max int) []int32 {
	if max < 1 {
		return []int32{}
	}
	ids, _ := EncodeFields(t, text, nil, max)
	return ids
}

// Span is the half-open range [Start, End).
type Span struct{ Start, End int }

// EncodeFields is like [EncodeTruncated] for a filled template. fields holds the byte ranges of the
// substituted values, in order. While the text is too long, the longest field loses its last token.
// If that cannot make it fit, the end of the text is truncated instead. A limit of 0 disables
// truncation. The second result holds the removed tokens. With [TruncatesLeft], a field or text
// loses its first tokens instead.
//
// An encoder's tokenizer adds its own special tokens and prefix. It encodes a text with exactly two
// fields as a pair, whose first text ends with the first field.
//
// For a decoder-only model, it calls [EncodePrompt] with one message, and returns no IDs instead of
// an error.
func EncodeFields(t Tokenizer, text string, fields []Span, limit int) (ids, removed []int32) {
	switch t := t.(type) {
	case *templated:
		return t.encodeFields(text, fields, limit)
	case *causal:
		c := Conversation{Messages: []Message{{Role: User, Content: text}}, Fields: fields}
		ids, removed, _ = EncodePrompt(t, c, limit)
		return ids, removed
	}

	ids = t.Encode(text)
	excess := len(ids) + 1 - limit
	if limit > 0 && excess > 0 {
		spans := tokenSpans(t, text, fields, ids)
		ids, removed = remove(ids, cutsFor(t, spans, len(ids), excess))
	}
	if k, ok := t.(eosKeeper); ok && k.keepsEOS() && len(ids) > 0 && ids[len(ids)-1] == t.EOSID() {
		return ids, removed
	}

	return append(ids, t.EOSID()), removed
}

// cutsFor returns the ranges to remove from n tokens so that there are excess fewer.
func cutsFor(t Tokenizer, fields []Span, n, excess int) []Span {
	cuts := cutLongest(fields, excess)
	if cuts == nil {
		fields = []Span{{0, n}}
		cuts = []Span{{max(n-excess, 0), n}}
	}

	if TruncatesLeft(t) {
		for i, cut := range cuts {
			start := fields[i].Start
			cuts[i] = Span{start, start + cut.End - cut.Start}
		}
	}
	return cuts
}

// remove splits ids into the tokens outside and inside of the ascending ranges.
func remove(ids []int32, cuts []Span) (kept, removed []int32) {
	end := 0
	for _, cut := range cuts {
		if cut.Start < cut.End {
			kept = append(kept, ids[end:cut.Start]...)
			removed = append(removed, ids[cut.Start:cut.End]...)
			end = cut.End
		}
	}
	return append(kept, ids[end:]...), removed
}

// fewFields is the number of fields up to which tokenSpans encodes the whole text before each one.
const fewFields = 8

// tokenSpans converts byte ranges of text to disjoint ranges of its tokens ids. A token that
// extends beyond the end of a field does not belong to it.
//
// It takes linear time. With more than a few fields, encoding restarts at the last space before
// each. If the text has too few spaces for that, the result is nil.
func tokenSpans(t Tokenizer, text string, fields []Span, ids []int32) (spans []Span) {
	// The tokens of text[:from] are ids[:before].
	from := 0
	before := 0
	end := 0
	budget := fewFields * len(text)
	for _, f := range fields {
		budget -= f.End - from
		if budget < 0 {
			return nil
		}

		if space := strings.LastIndexByte(text[from:f.Start], ' '); space > 0 && len(fields) > fewFields {
			head := t.Encode(text[from : from+space])
			if slices.Equal(head, ids[before:min(before+len(head), len(ids))]) {
				from += space
				before += len(head)
				end = max(end, before)
			}
		}

		start := max(end, before+len(t.Encode(text[from:f.Start])))
		prefix := t.Encode(text[from:f.End])
		for end < min(before+len(prefix), len(ids)) && prefix[end-before] == ids[end] {
			end++
		}
		spans = append(spans, Span{min(start, end), end})
	}

	return spans
}

// cutLongest returns the suffix to remove from each span so that n tokens are removed in total, or
// nil if that would empty a span. Each token is taken from the first of the longest spans.
func cutLongest(spans []Span, n int) (cuts []Span) {
	above := func(length int) (tokens int) {
		for _, s := range spans {
			tokens += max(0, s.End-s.Start-length)
		}
		return tokens
	}
	if above(1) < n {
		return nil
	}

	length := 1 + sort.Search(above(0), func(i int) bool { return above(1+i) <= n })
	n -= above(length)
	for _, s := range spans {
		keep := min(s.End-s.Start, length)
		if keep == length && n > 0 {
			keep--
			n--
		}
		cuts = append(cuts, Span{s.Start + keep, s.End})
	}

	return cuts
}

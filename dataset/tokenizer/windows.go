package tokenizer

import (
	"cmp"
	"slices"
)

// WindowBreak separates the windows in the IDs that [EncodeWindows] returns. It is not a token.
const WindowBreak = 1 << 29

// ShortWindow is the length of the windows of a split text. Sentence encoders are trained on short
// passages, so these give better features than windows of 512 tokens, and attention costs less.
const ShortWindow = 256

// Windows splits IDs at each [WindowBreak]. The results share the memory of ids.
func Windows(ids []int32) (windows [][]int32) {
	for {
		end := slices.Index(ids, WindowBreak)
		if end < 0 {
			return append(windows, ids)
		}
		windows = append(windows, ids[:end:end])
		ids = ids[end+1:]
	}
}

// CountTokens returns the number of IDs that are not a [WindowBreak].
func CountTokens(ids []int32) (n int) {
	for _, id := range ids {
		if id != WindowBreak {
			n++
		}
	}
	return n
}

// EncodeWindows is like [EncodeFields] for an encoder that accepts at most window tokens at a time.
// It splits a longer text into as few windows of about equal length as possible, and separates them
// with [WindowBreak]. If the text has one field, they have at most [ShortWindow] tokens.
//
// Each window is a complete input: it repeats the special tokens, the prefix, the template and any
// field that takes at most an equal share of the remaining room. The other fields are divided among
// the windows without overlap, and are truncated if the windows would total more than limit tokens.
// A limit of 0 disables truncation.
//
// The text is truncated to one window if its template leaves no room for the fields, or if the
// tokenizer is not an encoder's.
func EncodeWindows(t Tokenizer, text string, fields []Span, window, limit int) (ids, removed []int32) {
	single := min(window, cmp.Or(limit, window))
	encoder, ok := t.(*templated)
	if !ok || single == limit {
		return EncodeFields(t, text, fields, single)
	}

	whole, locateFields := encoder.encodeWhole(text, fields)
	if len(whole) <= window {
		return whole, nil
	}

	doc := document{ids: whole, fields: locateFields(), truncatesLeft: TruncatesLeft(t)}
	if len(doc.fields) == 1 && doc.fixedTokens() <= ShortWindow/2 {
		window = min(window, ShortWindow)
	}

	count, sizes := doc.plan(window, limit)
	if sizes == nil {
		return EncodeFields(t, text, fields, single)
	}
	return doc.split(count, sizes)
}

// encodeWhole is like encodeFields without truncation. locateFields returns the range of each field
// in ids.
func (t *templated) encodeWhole(text string, fields []Span) (ids []int32, locateFields func() []Span) {
	text, fields = t.withPrefix(text, fields)
	layout := t.single
	texts := []string{text}
	fieldsOfText := [][]Span{fields}
	if len(fields) == 2 && t.pair.Parts != nil {
		split, resume := pairBounds(text, fields)
		layout = t.pair
		texts = []string{text[:split], text[resume:]}
		fieldsOfText = [][]Span{fields[:1], shifted(fields[1:], -resume)}
	}

	encoded := make([][]int32, len(texts))
	for i, text := range texts {
		encoded[i] = t.Encode(text)
	}

	return layout.fill(encoded...), func() (all []Span) {
		start := 0
		for i, text := range texts {
			spans := tokenSpans(t, text, fieldsOfText[i], encoded[i])
			if spans == nil {
				spans = []Span{{0, len(encoded[i])}}
			}
			start += len(layout.Parts[i])
			all = append(all, shifted(spans, start)...)
			start += len(encoded[i])
		}
		return all
	}
}

// document is an encoded input that is longer than a window.
type document struct {
	ids    []int32
	fields []Span // fields holds ascending, disjoint ranges of ids.

	truncatesLeft bool
}

// fixedTokens returns the number of tokens outside the fields.
func (d document) fixedTokens() int {
	n := len(d.ids)
	for _, f := range d.fields {
		n -= f.End - f.Start
	}
	return n
}

// repeated is the size of a field that each window holds in full.
const repeated = -1

// plan returns the number of windows, and the most tokens that each field has in one of them. sizes
// is nil if the fields do not fit.
func (d document) plan(window, limit int) (count int, sizes []int) {
	for count = 2; ; count++ {
		length := window
		if limit > 0 {
			length = min(window, limit/count)
		}

		sizes, complete := d.fieldSizes(count, length)
		atLimit := limit > 0 && count*window >= limit
		if sizes == nil || complete || atLimit {
			return count, sizes
		}
	}
}

// fieldSizes divides the fields among count windows of the given length. complete reports whether
// that needs no truncation. sizes is nil if a window has no room for one token of each field.
func (d document) fieldSizes(count, length int) (sizes []int, complete bool) {
	room := length - d.fixedTokens()
	share := room / len(d.fields)
	if share < 1 {
		return nil, false
	}

	// Each divided field gets a span whose length is its size in a window.
	var divided []Span
	for _, f := range d.fields {
		size := f.End - f.Start
		if size > share {
			size = (size + count - 1) / count
			divided = append(divided, Span{0, size})
		}
		room -= size
	}

	cuts := cutLongest(divided, max(0, -room))
	for _, f := range d.fields {
		size := repeated
		if f.End-f.Start > share {
			size = cuts[0].Start
			cuts = cuts[1:]
		}
		sizes = append(sizes, size)
	}
	return sizes, room >= 0
}

// truncate returns at most limit tokens of a field, and its other tokens.
func (d document) truncate(field Span, limit int) (kept, removed []int32) {
	ids := d.ids[field.Start:field.End]
	excess := max(len(ids)-limit, 0)
	if d.truncatesLeft {
		return ids[excess:], ids[:excess]
	}
	return ids[:len(ids)-excess], ids[len(ids)-excess:]
}

// split returns the windows of a plan, and the tokens that none of them holds.
func (d document) split(count int, sizes []int) (ids, removed []int32) {
	for window := range count {
		if window > 0 {
			ids = append(ids, WindowBreak)
		}

		end := 0
		for i, f := range d.fields {
			if sizes[i] == repeated {
				continue
			}
			kept, rest := d.truncate(f, count*sizes[i])
			ids = append(ids, d.ids[end:f.Start]...)
			ids = append(ids, kept[len(kept)*window/count:len(kept)*(window+1)/count]...)
			end = f.End
			if window == 0 {
				removed = append(removed, rest...)
			}
		}
		ids = append(ids, d.ids[end:]...)
	}

	for i := range removed {
		removed[i] &^= SecondType
	}
	return ids, removed
}

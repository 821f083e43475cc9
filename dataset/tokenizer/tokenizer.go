package tokenizer

// Tokenizer converts between text and token IDs. It is safe for concurrent use.
type Tokenizer interface {
	// Encode returns the non-nil token IDs of text, without a final </s>. Special tokens in the
	// text map to their IDs.
	Encode(text string) []int32

	// Decode converts IDs to text, skipping special tokens and out-of-range IDs.
	Decode(ids []int32) string

	// VocabSize returns the number of token IDs. A model's embedding table may be padded beyond it.
	VocabSize() int

	PadID() int32
	EOSID() int32
	UnkID() int32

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
	ids := t.Encode(text)
	if len(ids) > max-1 {
		ids = ids[:max-1]
	}
	if k, ok := t.(eosKeeper); ok && k.keepsEOS() && len(ids) > 0 && ids[len(ids)-1] == t.EOSID() {
		return ids
	}
	return append(ids, t.EOSID())
}

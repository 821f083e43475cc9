package tokenizer

// Layout describes what [EncodeFields] adds to the tokens of a text, for other implementations.
type Layout struct {
	// Single and Pair hold the special tokens before each text and after the last. They may have the
	// bit [SecondType]. Pair is nil if the model does not separate two texts.
	Single [][]int32 `json:"single"`
	Pair   [][]int32 `json:"pair"`
	// SingleTypes and PairTypes hold 0 or SecondType for each text.
	SingleTypes []int32 `json:"single_types"`
	PairTypes   []int32 `json:"pair_types"`

	Prefix    string `json:"prefix"`
	Lowercase bool   `json:"lowercase"`
	MaxLength int    `json:"max_length"` // MaxLength is the result of [MaxLength].

	TruncatesLeft bool `json:"truncates_left"`
}

// LayoutOf returns the layout of t's inputs. t must not be a decoder-only model's.
func LayoutOf(t Tokenizer) Layout {
	if t, ok := t.(*templated); ok {
		return Layout{
			Single: t.single.Parts, Pair: t.pair.Parts, SingleTypes: t.single.Types, PairTypes: t.pair.Types,
			Prefix: t.Prefix, Lowercase: t.Lowercase, MaxLength: t.MaxLength, TruncatesLeft: TruncatesLeft(t),
		}
	}
	return Layout{Single: [][]int32{nil, {t.EOSID()}}, SingleTypes: []int32{0}, TruncatesLeft: TruncatesLeft(t)}
}

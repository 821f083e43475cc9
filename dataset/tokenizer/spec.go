package tokenizer

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"
)

// spec is an unvalidated unigram tokenizer, independent of its file format.
type spec struct {
	norm         normSpec
	pieces       []piece // pieces is indexed by ID.
	byteFallback bool    // byteFallback encodes unknown characters as bytes.
	unk          int32
	added        []addedToken
	cleanUp      bool // cleanUp is config.CleanUp, which affects only the digest.
}

type normSpec struct {
	charsmap      []byte
	dummyPrefix   bool // dummyPrefix prepends "▁" to the text.
	trimSpaces    bool // trimSpaces trims and collapses spaces.
	escapeSpaces  bool // escapeSpaces replaces spaces with "▁".
	spaceIsSuffix bool // spaceIsSuffix appends the dummy prefix instead.
	around        spacesAround
	wordwise      bool // wordwise follows the tokenizers library instead of SentencePiece.
}

// spacesAround describes the handling of spaces next to normalized added tokens, which
// tokenizer.json extracts between its normalizer and pre-tokenizer.
type spacesAround struct {
	kept       bool   // kept is set if no WhitespaceSplit step drops them.
	firstOnly  bool   // firstOnly omits the dummy prefix after an added token.
	stripRight bool   // stripRight removes trailing spaces.
	runs       string // runs, if not empty, replaces runs of spaces.
}

type piece struct {
	text  string
	score float32
	kind  kind
}

// kind is SentencePiece's piece type.
type kind uint8

const (
	normal      kind = 1
	unknown     kind = 2
	control     kind = 3 // A control piece never matches text.
	userDefined kind = 4 // A user-defined piece always matches first.
	unused      kind = 5
	byteKind    kind = 6 // A byte piece looks like "<0x41>".
)

// addedToken is a token that is extracted before segmentation, either before or after
// normalization.
type addedToken struct {
	ID         int32  `json:"id"`
	Content    string `json:"content"`
	LStrip     bool   `json:"lstrip"` // LStrip consumes preceding white space.
	RStrip     bool   `json:"rstrip"` // RStrip consumes following white space.
	SingleWord bool   `json:"single_word"`
	Special    bool   `json:"special"` // Decode skips special tokens.
	Normalized *bool  `json:"normalized"`
}

// normalized defaults to true for non-special tokens, as in Transformers.
func (t addedToken) normalized() bool {
	if t.Normalized != nil {
		return *t.Normalized
	}
	return !t.Special
}

const (
	padPiece = "<pad>"
	eosPiece = "</s>"
	unkPiece = "<unk>"

	// defaultExtraIDs is T5's default number of sentinels.
	defaultExtraIDs = 100
	// maxExtraIDs limits the memory that a config can request.
	maxExtraIDs = 1 << 20
	// maxPieceLen is SentencePiece's limit on the length of a piece, in bytes.
	maxPieceLen = 8000
)

func extraID(i int) string { return fmt.Sprintf("<extra_id_%d>", i) }

// addExtraIDs appends n sentinels in T5's order: <extra_id_0> is the last id.
func (s *spec) addExtraIDs(n int) {
	for i := n - 1; i >= 0; i-- {
		id := int32(len(s.pieces))
		s.pieces = append(s.pieces, piece{text: extraID(i), kind: control})
		s.added = append(s.added, addedToken{ID: id, Content: extraID(i), LStrip: true, RStrip: true, Special: true})
	}
}

// same reports whether o is the same token, whatever its flags are.
func (t addedToken) same(o addedToken) bool { return t.ID == o.ID && t.Content == o.Content }

// addMissing adds the tokens, sorted by ID, that are not present yet. Existing tokens keep their
// flags.
func (s *spec) addMissing(tokens []addedToken) error {
	for _, t := range tokens {
		if slices.ContainsFunc(s.added, t.same) {
			continue
		}

		// The mapping between texts and IDs must be one-to-one.
		for _, o := range s.added {
			if o.ID == t.ID || o.Content == t.Content {
				return fmt.Errorf("added token %q has id %d, but %q has id %d in another file",
					t.Content, t.ID, o.Content, o.ID)
			}
		}

		if err := s.addToken(t); err != nil {
			return err
		}
	}
	return nil
}

// addToken adds a token whose ID is either an existing piece's or the next free one.
func (s *spec) addToken(t addedToken) error {
	switch {
	case t.Content == "":
		return fmt.Errorf("added token %d is empty, want its text", t.ID)
	case t.ID < 0 || int(t.ID) > len(s.pieces):
		return fmt.Errorf("added token %q has id %d, want one of the %d pieces or the next id",
			t.Content, t.ID, len(s.pieces))
	case int(t.ID) == len(s.pieces):
		s.pieces = append(s.pieces, piece{text: t.Content, kind: control})
	case s.pieces[t.ID].text != t.Content:
		return fmt.Errorf("added token %q has id %d, which is the piece %q", t.Content, t.ID, s.pieces[t.ID].text)
	case t.Special && (s.pieces[t.ID].kind == normal || s.pieces[t.ID].kind == unused):
		s.pieces[t.ID].kind = control // Exclude it from segmentation.
	}

	s.added = append(s.added, t)
	return nil
}

// check applies SentencePiece's validation rules.
func (s *spec) check() error {
	if int64(len(s.pieces)) > math.MaxInt32 {
		return fmt.Errorf("vocabulary of %d pieces, want at most %d", len(s.pieces), math.MaxInt32)
	}
	if s.unk < 0 || int(s.unk) >= len(s.pieces) || s.pieces[s.unk].kind != unknown {
		return fmt.Errorf("none of its pieces is the unknown piece (%s), want one", unkPiece)
	}

	for i, p := range s.pieces {
		switch {
		case p.text == "":
			return fmt.Errorf("piece %d is empty", i)
		case len(p.text) >= maxPieceLen:
			return fmt.Errorf("piece %d is %d bytes long, want fewer than %d", i, len(p.text), maxPieceLen)
		case strings.IndexByte(p.text, 0) >= 0:
			return fmt.Errorf("piece %d (%q) contains a NUL byte", i, p.text)
		case math.IsNaN(float64(p.score)) || math.IsInf(float64(p.score), 0):
			return fmt.Errorf("piece %d (%q) has score %v, want a finite one", i, p.text, p.score)
		case p.kind == unknown && int32(i) != s.unk:
			return fmt.Errorf("pieces %d and %d are both unknown pieces, want one", s.unk, i)
		case p.kind == byteKind && !s.byteFallback:
			return fmt.Errorf("piece %d (%q) is a byte, but byte_fallback is off", i, p.text)
		}
	}

	return nil
}

// reserved returns the ID of a control or unknown piece.
func (s *spec) reserved(text string) (int32, error) {
	for i, p := range s.pieces {
		if p.text == text && (p.kind == control || p.kind == unknown) {
			return int32(i), nil
		}
	}
	return 0, fmt.Errorf("no control piece %q among %d pieces, which T5 needs", text, len(s.pieces))
}

// byteIDs returns the IDs of the 256 byte pieces.
func (s *spec) byteIDs() (ids [256]int32, err error) {
	for i := range ids {
		ids[i] = -1
	}

	for i, p := range s.pieces {
		if p.kind != byteKind {
			continue
		}
		b, ok := byteOf(p.text)
		if !ok {
			return ids, fmt.Errorf("byte piece %d is %q, want <0x00> to <0xFF>", i, p.text)
		}
		ids[b] = int32(i)
	}

	for b, id := range ids {
		if id < 0 {
			return ids, fmt.Errorf("byte_fallback is on, but there is no piece %q", bytePiece(byte(b)))
		}
	}
	return ids, nil
}

func bytePiece(b byte) string { return fmt.Sprintf("<0x%02X>", b) }

// byteOf undoes bytePiece.
func byteOf(text string) (byte, bool) {
	const digits = "0123456789ABCDEF"
	if len(text) != 6 || !strings.HasPrefix(text, "<0x") || text[5] != '>' {
		return 0, false
	}
	hi := strings.IndexByte(digits, text[3])
	lo := strings.IndexByte(digits, text[4])
	return byte(hi<<4 | lo), hi >= 0 && lo >= 0
}

// digest hashes the spec in a canonical form. added must be sorted by id.
func (s *spec) digest() [32]byte {
	h := sha256.New()
	var buf []byte
	str := func(t string) {
		buf = binary.LittleEndian.AppendUint64(buf, uint64(len(t)))
		buf = append(buf, t...)
	}

	flags := func(fs ...bool) {
		for _, f := range fs {
			if f {
				buf = append(buf, 1)
			} else {
				buf = append(buf, 0)
			}
		}
	}

	str("unigram tokenizer 1")
	str(string(s.norm.charsmap))
	flags(s.norm.dummyPrefix, s.norm.trimSpaces, s.norm.escapeSpaces, s.norm.spaceIsSuffix, s.byteFallback, s.cleanUp)
	buf = binary.LittleEndian.AppendUint32(buf, uint32(s.unk))
	buf = binary.LittleEndian.AppendUint64(buf, uint64(len(s.pieces)))

	for _, p := range s.pieces {
		str(p.text)
		buf = binary.LittleEndian.AppendUint32(buf, math.Float32bits(p.score))
		buf = append(buf, byte(p.kind))
	}

	buf = binary.LittleEndian.AppendUint64(buf, uint64(len(s.added)))
	for _, t := range s.added {
		buf = binary.LittleEndian.AppendUint32(buf, uint32(t.ID))
		str(t.Content)
		flags(t.LStrip, t.RStrip, t.SingleWord, t.Special)
		if t.normalized() {
			str("normalized")
			flags(s.norm.around.kept, s.norm.around.stripRight)
			str(s.norm.around.runs)
		}
	}

	if s.norm.around.firstOnly {
		str("prepend first")
		flags(s.norm.around.stripRight)
		str(s.norm.around.runs)
	}

	h.Write(buf)
	return [32]byte(h.Sum(nil))
}

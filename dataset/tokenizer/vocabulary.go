package tokenizer

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
)

// vocabulary is the part of a tokenizer that WordPiece and BPE share.
type vocabulary struct {
	inputOptions

	pieces []string         // pieces is indexed by ID, and includes the added tokens.
	ids    map[string]int32 // ids excludes the tokens that were only added.
	added  []addedToken
	// raw and normal find the added tokens that match before and after normalization.
	raw, normal   *specials
	silent        map[int32]bool // silent marks the special tokens.
	pad, eos, unk int32
	digest        [32]byte
}

// init is like index, and also finds the special tokens of an encoder.
func (v *vocabulary) init(
	ids map[string]int32, added []addedToken, unknown string, normalize func(string) string, spec any,
) error {
	if err := v.index(ids, added, normalize, spec); err != nil {
		return err
	}
	var unkErr, padErr, eosErr error
	v.unk, unkErr = v.find(unknown)
	v.pad, padErr = v.find("[PAD]", padPiece)
	v.eos, eosErr = v.find("[SEP]", eosPiece)
	return cmp.Or(unkErr, padErr, eosErr)
}

// index indexes the pieces and added tokens of a tokenizer.json. The digest covers spec, which must
// hold everything that determines the results.
func (v *vocabulary) index(ids map[string]int32, added []addedToken, normalize func(string) string, spec any) error {
	canonical, err := json.Marshal(spec)
	if err != nil {
		return err
	}

	*v = vocabulary{
		pieces: make([]string, len(ids)), ids: ids, added: slices.Clone(added), silent: map[int32]bool{},
		digest: sha256.Sum256(canonical),
	}

	for piece, id := range ids {
		if id < 0 || int(id) >= len(v.pieces) || v.pieces[id] != "" {
			return fmt.Errorf("the vocabulary's ids are not 0 to %d", len(v.pieces)-1)
		}
		v.pieces[id] = piece
	}

	slices.SortStableFunc(v.added, func(a, b addedToken) int { return cmp.Compare(a.ID, b.ID) })
	var raw, normal []addedToken
	forms := map[string]bool{"": true} // The first token with a given normal form wins.
	for _, a := range v.added {
		if int(a.ID) == len(v.pieces) {
			v.pieces = append(v.pieces, a.Content)
		}
		if a.ID < 0 || int(a.ID) >= len(v.pieces) || v.pieces[a.ID] != a.Content {
			return fmt.Errorf("added token %q has id %d, want that of its piece or the next id", a.Content, a.ID)
		}

		v.silent[a.ID] = a.Special
		if !a.normalized() {
			raw = append(raw, a)
		} else {
			a.Content = normalize(a.Content)
			if !forms[a.Content] {
				normal = append(normal, a)
				forms[a.Content] = true
			}
		}
	}

	var rawErr, normalErr error
	v.raw, rawErr = newSpecials(raw, isSpace)
	v.normal, normalErr = newSpecials(normal, isSpace)
	return cmp.Or(rawErr, normalErr)
}

// find returns the ID of an added token that is one of the pieces, or else that of the first piece.
func (v *vocabulary) find(pieces ...string) (int32, error) {
	for _, a := range v.added {
		if slices.Contains(pieces, a.Content) {
			return a.ID, nil
		}
	}
	if id, ok := v.ids[pieces[0]]; ok {
		return id, nil
	}
	return 0, fmt.Errorf("the vocabulary lacks %q", pieces[0])
}

// encode extracts the added tokens, and has appendWords encode the normalized text around them.
func (v *vocabulary) encode(
	text string, normalize func(string) string, appendWords func([]int32, string) []int32,
) []int32 {
	raw := *v.raw
	raw.skipsSpecial = v.splitsSpecial
	normal := *v.normal
	normal.skipsSpecial = v.splitsSpecial
	return raw.split(make([]int32, 0, len(text)/3+4), text, func(ids []int32, text string) []int32 {
		return normal.split(ids, normalize(text), appendWords)
	})
}

// decoded returns the pieces of the IDs that Decode does not skip.
func (v *vocabulary) decoded(ids []int32) (pieces []string) {
	for _, id := range ids {
		if id < 0 || int(id) >= len(v.pieces) {
			continue
		}
		// The unk_token of a byte-level vocabulary only ends a text, and stands for no character.
		if !v.silent[id] || id == v.unk || v.pieces[id] == unkPiece {
			pieces = append(pieces, v.pieces[id])
		}
	}
	return pieces
}

func (v *vocabulary) VocabSize() int   { return len(v.pieces) }
func (v *vocabulary) PadID() int32     { return v.pad }
func (v *vocabulary) EOSID() int32     { return v.eos }
func (v *vocabulary) UnkID() int32     { return v.unk }
func (v *vocabulary) Digest() [32]byte { return v.digestWith(v.digest) }

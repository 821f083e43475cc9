package tokenizer

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"
)

const byT5Class = "ByT5Tokenizer"

// config holds the relevant fields of tokenizer_config.json. The zero value represents a missing
// file.
type config struct {
	bertConfig

	Class        string                `json:"tokenizer_class"`
	BaseClass    string                `json:"base_tokenizer_class"`
	MaxLength    float64               `json:"model_max_length"`
	BOS          tokenText             `json:"bos_token"`
	EOS          tokenText             `json:"eos_token"`
	Pad          tokenText             `json:"pad_token"`
	Unknown      tokenText             `json:"unk_token"`
	Legacy       bool                  `json:"legacy"`
	PrefixSpace  *bool                 `json:"add_prefix_space"`
	Chat         chatTemplate          `json:"chat_template"`
	ExtraIDs     *int                  `json:"extra_ids"`
	Added        map[string]addedToken `json:"added_tokens_decoder"` // The keys are decimal IDs.
	ExtraSpecial json.RawMessage       `json:"extra_special_tokens"`
	Additional   json.RawMessage       `json:"additional_special_tokens"`
	tokens       []addedToken          // tokens is Added, sorted by ID.
	names        []tokenName           // names lists the special tokens declared without an ID.
	external     []addedToken          // external holds the tokens of externalFile, sorted by ID.
	externalFile string
	variables    map[string]string // variables holds the named tokens, such as eot_token, by name.
	embedded     map[string]string // embedded holds the variables that Chat defines.
	files        fs.FS             // files is the model's directory, or nil.
	encoder      bool              // encoder is set if tokenizer.json puts a special token before the text.
	around       *spacesAround     // around comes from tokenizer.json, if present.

	// CleanUp is part of the digests that adapters record. Decode ignores it, because deleting the
	// spaces before punctuation changes what the model generated.
	CleanUp     bool `json:"clean_up_tokenization_spaces"`
	BaseCleanUp bool `json:"base_clean_up_tokenization_spaces"`

	SplitSpecial        bool   `json:"split_special_tokens"`
	TruncationSide      string `json:"truncation_side"`
	truncationDirection string // truncationDirection comes from tokenizer.json, if present.
}

// These keys of tokenizer_config.json make Transformers delete spaces when it decodes, and record
// that an export has disabled that.
const CleanUpKey, BaseCleanUpKey = "clean_up_tokenization_spaces", "base_clean_up_tokenization_spaces"

func parseConfig(data []byte) (*config, error) {
	c := &config{}
	if err := json.Unmarshal(data, c); err != nil {
		return nil, jsonError(configFile, err)
	}

	c.Class = cmp.Or(c.BaseClass, c.Class)
	c.CleanUp = c.CleanUp || c.BaseCleanUp
	for _, key := range slices.Sorted(maps.Keys(c.Added)) {
		id, err := strconv.ParseInt(key, 10, 32)
		if err != nil || id < 0 {
			return nil, fmt.Errorf("%s: added_tokens_decoder has the key %q, want an id", configFile, key)
		}
		t := c.Added[key]
		t.ID = int32(id)
		c.tokens = append(c.tokens, t)
	}

	// Distinct keys such as "1" and "01" may have the same ID. They keep their key order.
	slices.SortStableFunc(c.tokens, func(a, b addedToken) int { return cmp.Compare(a.ID, b.ID) })
	if c.ExtraIDs != nil && (*c.ExtraIDs < 0 || *c.ExtraIDs > maxExtraIDs) {
		return nil, fmt.Errorf("%s has extra_ids %d, want 0 to %d", configFile, *c.ExtraIDs, maxExtraIDs)
	}

	c.addNames(configFile, c.ExtraSpecial, c.Additional)
	c.addVariables(data)
	return c, nil
}

// addVariables records the named tokens in a JSON file, in place of those of an earlier file. As in
// Transformers, they are the entries of two maps, and the fields whose names end with "_token".
func (c *config) addVariables(data []byte) {
	if c.variables == nil {
		c.variables = map[string]string{}
	}
	found := map[string]string{}
	add := func(name string, raw json.RawMessage) {
		var text tokenText
		if json.Unmarshal(raw, &text) == nil && text != "" && found[name] == "" {
			found[name] = string(text)
		}
	}

	var fields map[string]json.RawMessage
	_ = json.Unmarshal(data, &fields) // The caller has parsed it.
	for _, key := range []string{"extra_special_tokens", "model_specific_special_tokens"} {
		var named map[string]json.RawMessage
		_ = json.Unmarshal(fields[key], &named) // A list has no names.
		for name, raw := range named {
			add(name, raw)
		}
	}
	for name, raw := range fields {
		if strings.HasSuffix(name, "_token") {
			add(name, raw)
		}
	}
	maps.Copy(c.variables, found)
}

// maxLength returns model_max_length, or 0 for the huge value that means no limit.
func (c *config) maxLength() int {
	if c.MaxLength > 1<<24 {
		return 0
	}
	return max(int(c.MaxLength), 0)
}

// readAdded reads the added tokens from tokenizer.json or, if neither it nor tokenizer_config.json
// has any, from added_tokens.json. That file has no flags, so its tokens are special only if a list
// names them.
func (c *config) readAdded(fsys fs.FS) error {
	data, err := readFile(fsys, jsonFile)
	if err == nil {
		var file struct {
			AddedTokens  []addedToken `json:"added_tokens"`
			Normalizer   *step        `json:"normalizer"`
			PreTokenizer *step        `json:"pre_tokenizer"`
			Truncation   struct{ Direction string }
		}

		if err := json.Unmarshal(data, &file); err != nil {
			return jsonError(jsonFile, err)
		}

		c.external = file.AddedTokens
		c.externalFile = jsonFile
		c.truncationDirection = file.Truncation.Direction
		n := normSpec{around: spacesAround{kept: true}}
		if file.Normalizer != nil && file.PreTokenizer != nil {
			normalizerErr := n.addNormalizer(*file.Normalizer)
			preTokenizerErr := n.addPreTokenizer(*file.PreTokenizer)
			if normalizerErr == nil && preTokenizerErr == nil {
				c.around = &n.around
			}
		}
	}

	if errors.Is(err, fs.ErrNotExist) && len(c.tokens) == 0 {
		var ids map[string]int32
		data, err = readFile(fsys, addedFile)
		if err == nil {
			if err := json.Unmarshal(data, &ids); err != nil {
				return fmt.Errorf("%s: %w", addedFile, err)
			}
			for text, id := range ids {
				c.external = append(c.external, addedToken{ID: id, Content: text, Special: c.isNamed(text)})
			}
			c.externalFile = addedFile
		}
	}

	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	slices.SortFunc(c.external, func(a, b addedToken) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), strings.Compare(a.Content, b.Content))
	})
	return nil
}

// tokenName is a special token that a file declares without an ID.
type tokenName struct{ text, file string }

// addNames records the tokens in a file's lists or maps. Each element is a string or an object with
// a content field.
func (c *config) addNames(file string, lists ...json.RawMessage) {
	for _, list := range lists {
		var tokens []json.RawMessage
		if json.Unmarshal(list, &tokens) != nil {
			var named map[string]json.RawMessage
			if json.Unmarshal(list, &named) != nil {
				continue
			}
			for _, key := range slices.Sorted(maps.Keys(named)) {
				tokens = append(tokens, named[key])
			}
		}

		for _, raw := range tokens {
			var text string
			if json.Unmarshal(raw, &text) != nil {
				var t addedToken
				if json.Unmarshal(raw, &t) != nil {
					continue
				}
				text = t.Content
			}

			if !c.isNamed(text) {
				c.names = append(c.names, tokenName{text, file})
			}
		}
	}
}

// isNamed reports whether a file declares the special token.
func (c *config) isNamed(text string) bool {
	return slices.ContainsFunc(c.names, func(n tokenName) bool { return n.text == text })
}

// readSpecialMap reads special_tokens_map.json. As in Transformers, it applies only if
// tokenizer_config.json has no added_tokens_decoder, and then overrides that file's named tokens.
func (c *config) readSpecialMap(fsys fs.FS) error {
	if len(c.tokens) > 0 {
		return nil
	}

	data, err := readFile(fsys, specialMapFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	var file struct {
		BOS        tokenText       `json:"bos_token"`
		EOS        tokenText       `json:"eos_token"`
		Extra      json.RawMessage `json:"extra_special_tokens"`
		Additional json.RawMessage `json:"additional_special_tokens"`
	}
	if err := json.Unmarshal(data, &file); err != nil {
		return fmt.Errorf("%s: %w", specialMapFile, err)
	}

	c.BOS = cmp.Or(file.BOS, c.BOS)
	c.EOS = cmp.Or(file.EOS, c.EOS)
	c.addNames(specialMapFile, file.Extra, file.Additional)
	c.addVariables(data)
	return nil
}

// checkNames rejects declared special tokens that have no ID. Transformers would assign new IDs to
// them.
func (c *config) checkNames(tokens []addedToken) error {
	for _, n := range c.names {
		if !slices.ContainsFunc(tokens, func(t addedToken) bool { return t.Content == n.text }) {
			return fmt.Errorf("%s: special token %q has an id in none of the tokenizer's files: "+
				"load the tokenizer in Python and save it again", n.file, n.text)
		}
	}
	return nil
}

// extraIDs returns the number of sentinels. The token lists take precedence because Transformers
// saves extra_ids as 0 for ByT5.
func (c *config) extraIDs(otherwise int) int {
	sentinels := 0
	for _, n := range c.names {
		if strings.HasPrefix(n.text, "<extra_id_") {
			sentinels++
		}
	}

	switch {
	case sentinels > 0:
		return sentinels
	case c.ExtraIDs != nil:
		return *c.ExtraIDs
	}

	return otherwise
}

// addTokens adds the config's special tokens to a SentencePiece model, or T5's defaults if the
// config lists none.
func (c *config) addTokens(s *spec) error {
	if len(c.tokens) > 0 {
		for _, t := range c.tokens {
			if err := s.addToken(t); err != nil {
				return fmt.Errorf("%s: %w", configFile, err)
			}
		}
		return nil
	}

	for i, p := range s.pieces {
		reserved := p.text == padPiece || p.text == eosPiece || p.text == unkPiece
		if reserved && (p.kind == control || p.kind == unknown) {
			s.added = append(s.added, addedToken{ID: int32(i), Content: p.text, Special: true})
		}
	}

	s.addExtraIDs(c.extraIDs(defaultExtraIDs))
	return nil
}

// byteLevel is the ByT5Tokenizer that the config describes.
func (c *config) byteLevel() (Tokenizer, error) {
	const byT5ExtraIDs = 125
	tokens := c.tokens
	if len(tokens) == 0 {
		tokens = byteLevelTokens(c.extraIDs(byT5ExtraIDs))
	}

	for _, t := range c.external {
		if !slices.ContainsFunc(tokens, t.same) {
			return nil, fmt.Errorf("%s: added token %q has id %d, which the byte level does not have: "+
				"want it in added_tokens_decoder of %s", c.externalFile, t.Content, t.ID, configFile)
		}
	}

	reserved := [byteOffset]string{padPiece, eosPiece, unkPiece}
	for i := range min(len(tokens), byteOffset) {
		if want := reserved[i]; tokens[i].Content != want {
			return nil, fmt.Errorf("%s: special token %d is %q, want %q", configFile, i, tokens[i].Content, want)
		}
	}

	if err := c.checkNames(tokens); err != nil {
		return nil, err
	}

	t, err := newByteLevel(tokens, c.CleanUp)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", configFile, err)
	}
	return t, nil
}

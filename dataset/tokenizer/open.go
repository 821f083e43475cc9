package tokenizer

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/dptune/dpt/internal/fsutil"
)

const (
	modelFile  = "spiece.model"
	jsonFile   = "tokenizer.json"
	configFile = "tokenizer_config.json"
	addedFile  = "added_tokens.json"

	specialMapFile = "special_tokens_map.json"
	vocabFile      = "vocab.txt"
)

const (
	// ConfigFile is the name of the file that holds the tokenizer's class and options.
	ConfigFile = configFile
	// ClassKey names the class in ConfigFile. If that class only wraps another, BaseClassKey names the
	// other.
	ClassKey, BaseClassKey = "tokenizer_class", "base_tokenizer_class"
	// ChatFile is the name of the file that holds a chat template.
	ChatFile = "chat_template.jinja"
	// ToolChatFile holds the template that replaces ChatFile's for a conversation with tools.
	ToolChatFile = "additional_chat_templates/tool_use.jinja"
)

// Files returns the names of all files that Open may read, except those of sentence-transformers,
// which belong to the model.
func Files() []string {
	return []string{configFile, jsonFile, modelFile, specialMapFile, addedFile, ChatFile, ToolChatFile, vocabFile}
}

// maxFileBytes bounds what is read into memory. The largest published unigram
// vocabularies take about 20 MB.
const maxFileBytes = 256 << 20

// Open reads the tokenizer of a Transformers model directory. It uses spiece.model unless
// tokenizer.json has other pieces, then tokenizer.json, then the byte-level tokenizer if
// tokenizer_config.json names ByT5Tokenizer, and then BERT's vocab.txt.
//
// Added tokens are merged from tokenizer_config.json and tokenizer.json, with added_tokens.json as
// a fallback. It is an error if two tokens share an ID or a declared special token has none.
func Open(dir string) (Tokenizer, error) {
	return OpenFS(fsutil.DirFS(dir), dir)
}

// OpenPath is Open for a directory and OpenFile for a file.
func OpenPath(path string) (Tokenizer, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("open tokenizer: %w", err)
	}
	if info.IsDir() {
		return OpenFS(fsutil.DirFS(path), path)
	}
	return OpenFile(path)
}

// OpenFS is like Open for a file system. name is used in error messages.
func OpenFS(fsys fs.FS, name string) (Tokenizer, error) {
	t, err := openFS(fsys)
	if err != nil {
		return nil, fmt.Errorf("open tokenizer %s: %w", name, err)
	}
	return t, nil
}

func openFS(fsys fs.FS) (Tokenizer, error) {
	cfg := &config{}
	haveConfig := true
	data, err := readFile(fsys, configFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		haveConfig = false
	case err != nil:
		return nil, err
	default:
		cfg, err = parseConfig(data)
		if err != nil {
			return nil, err
		}
	}

	if err := cfg.readSpecialMap(fsys); err != nil {
		return nil, err
	}
	if err := cfg.readAdded(fsys); err != nil {
		return nil, err
	}

	cfg.files = fsys
	t, err := openVocabulary(fsys, cfg, haveConfig)
	if err != nil {
		return nil, err
	}
	return withSentenceSettings(withOptions(t, cfg.inputOptions()), fsys, cfg)
}

func openVocabulary(fsys fs.FS, cfg *config, haveConfig bool) (Tokenizer, error) {
	data, err := readFile(fsys, modelFile)
	if err == nil && !isSuperseded(data, fsys, cfg) {
		return openModel(data, cfg)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	data, err = readFile(fsys, jsonFile)
	if err == nil {
		return openJSON(data, cfg)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if cfg.Class == byT5Class {
		return cfg.byteLevel()
	}

	data, err = readFile(fsys, vocabFile)
	if err == nil {
		return openVocabText(data, cfg)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	missing := fmt.Errorf("%w: found none of %s, %s and %s", fsutil.ErrIncomplete, modelFile, jsonFile, vocabFile)
	if !haveConfig {
		return nil, fmt.Errorf("%w, and no %s; add the tokenizer's files", missing, configFile)
	}
	return nil, fmt.Errorf("%w, and %s has tokenizer_class %q, which needs one; load the tokenizer in Python and "+
		"save it again, which writes %s", missing, configFile, cfg.Class, jsonFile)
}

// HasVocabulary reports whether a directory has a file from which Open reads a vocabulary.
func HasVocabulary(fsys fs.FS) bool {
	return slices.ContainsFunc([]string{modelFile, jsonFile, vocabFile}, func(name string) bool {
		_, err := fs.Stat(fsys, name)
		return err == nil
	})
}

// OpenFile reads a spiece.model or tokenizer.json, detecting the format from its contents. A
// spiece.model gets T5's 100 sentinels.
func OpenFile(path string) (Tokenizer, error) {
	dir, file := filepath.Split(path)
	if dir == "" {
		dir = "."
	}
	data, err := readFile(fsutil.DirFS(dir), file)
	if err != nil {
		return nil, fmt.Errorf("open tokenizer %s: %w", path, err)
	}

	open := openModel
	if isJSON(data) {
		open = openJSON
	}
	t, err := open(data, &config{})
	if err != nil {
		return nil, fmt.Errorf("open tokenizer %s: %w", path, err)
	}

	return t, nil
}

func isJSON(data []byte) bool { return bytes.HasPrefix(bytes.TrimLeft(data, " \t\r\n"), []byte("{")) }

func openModel(data []byte, cfg *config) (Tokenizer, error) {
	s, err := parseModel(data)
	if err != nil {
		return nil, err
	}
	if err := cfg.addTokens(s); err != nil {
		return nil, fmt.Errorf("%s: %w", modelFile, err)
	}
	if err := s.addMissing(cfg.external); err != nil {
		return nil, fmt.Errorf("%s: %w", cfg.externalFile, err)
	}

	if cfg.around != nil {
		s.norm.around = *cfg.around
	}
	if err := cfg.checkNames(s.added); err != nil {
		return nil, err
	}

	s.cleanUp = cfg.CleanUp
	t, err := newSentencePiece(s)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", modelFile, err)
	}
	return t, nil
}

func openJSON(data []byte, cfg *config) (Tokenizer, error) {
	var file struct {
		PostProcessor *postProcessor `json:"post_processor"`
		Model         struct {
			Type string
			// Old files do not name the type, which these fields reveal.
			MaxWord *int `json:"max_input_chars_per_word"`
			Merges  json.RawMessage
		}
	}

	if err := json.Unmarshal(data, &file); err != nil {
		return nil, jsonError(jsonFile, err)
	}

	cfg.encoder = file.PostProcessor.startsText()
	var t Tokenizer
	var err error
	switch m := file.Model; {
	case m.MaxWord != nil:
		t, err = openWordPiece(data, cfg)
	case m.Merges != nil && !file.PostProcessor.endsText():
		t, err = openCausal(data, file.PostProcessor, cfg)
		if err == nil {
			return t, nil
		}
	case m.Merges != nil && cfg.encoder:
		t, err = openBPE(data, cfg)
	case m.Merges != nil || (m.Type != "Unigram" && m.Type != ""):
		return nil, fmt.Errorf("%s has a model of type %q, want Unigram or, except for T5, WordPiece or BPE",
			jsonFile, cmp.Or(m.Type, "BPE"))
	default:
		t, err = openUnigram(data, cfg)
		if err != nil {
			return nil, err
		}
	}

	if err != nil {
		return nil, fmt.Errorf("%s: %w", jsonFile, err)
	}
	return withTemplates(t, file.PostProcessor, cfg)
}

// jsonError describes the failure to decode a file, with the remedy if it is not JSON at all.
func jsonError(name string, err error) error {
	if _, malformed := errors.AsType[*json.SyntaxError](err); malformed {
		return fmt.Errorf("%s is truncated or corrupt: %w; download or copy it again", name, err)
	}
	return fmt.Errorf("%s: %w", name, err)
}

func openUnigram(data []byte, cfg *config) (Tokenizer, error) {
	s, err := parseJSON(data)
	if err != nil {
		return nil, err
	}
	if err := s.addMissing(cfg.tokens); err != nil {
		return nil, fmt.Errorf("%s: %w", configFile, err)
	}
	if err := cfg.checkNames(s.added); err != nil {
		return nil, err
	}

	s.cleanUp = cfg.CleanUp
	s.norm.wordwise = cfg.encoder
	t, err := newSentencePiece(s)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", jsonFile, err)
	}

	return t, nil
}

var errLFSPointer = errors.New("a Git LFS pointer, not the file itself")

func readFile(fsys fs.FS, name string) ([]byte, error) {
	data, err := fsutil.ReadAtMost(fsys.Open, name, maxFileBytes)
	if bytes.HasPrefix(data, []byte("version https://git-lfs.github.com/spec/")) {
		return nil, fmt.Errorf("%s is %w: fetch it with git lfs pull", name, errLFSPointer)
	}
	return data, err
}

package export

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fsutil"
)

// TokenizerFiles returns the files of the tokenizer in dir, after [MatchTokenizer].
func TokenizerFiles(dir fs.FS, t tokenizer.Tokenizer) (map[string][]byte, error) {
	files, err := tokenizer.ReadFiles(dir)
	if err != nil {
		return nil, err
	}
	return files, MatchTokenizer(files, t)
}

// MatchTokenizer edits a tokenizer's files so that they encode and decode like t with any loader's
// defaults. It sets a decoder-only model's chat template, and removes the options that t does not
// apply and the class that wraps the tokenizer of an adapter.
func MatchTokenizer(files map[string][]byte, t tokenizer.Tokenizer) error {
	if tokenizer.DecoderOnly(t) {
		files[tokenizer.ChatFile] = []byte(tokenizer.StandaloneTemplate(t))
		delete(files, tokenizer.ToolChatFile) // The template includes it.
	}
	if files[tokenizer.ConfigFile] == nil {
		return nil
	}

	return EditTokenizerConfig(files, func(config map[string]any) {
		for _, key := range tokenizer.IgnoredOptions(t, files[tokenizer.ConfigFile]) {
			delete(config, key)
		}
		for _, key := range []string{"name_or_path", "special_tokens_map_file", "tokenizer_file"} {
			delete(config, key) // Transformers used to save these local paths.
		}
		if config[tokenizer.CleanUpKey] == true {
			config[tokenizer.CleanUpKey] = false
			config[tokenizer.BaseCleanUpKey] = true
		}
		if class, wrapped := config[tokenizer.BaseClassKey]; wrapped {
			config[tokenizer.ClassKey] = class
			delete(config, tokenizer.BaseClassKey)
			delete(config, "auto_map")
		}
		if tokenizer.ByteLevelDecoder(t) {
			// Transformers 5 rebuilds a model's own class, without steps of tokenizer.json such as Digits.
			config[tokenizer.ClassKey] = genericClass
			config["model_input_names"] = []any{"input_ids", "attention_mask"} // Version 4 would add token types.
		}
		if tokenizer.DecoderOnly(t) { // Transformers before 4.47 reads only this copy.
			config["chat_template"] = string(files[tokenizer.ChatFile])
		}
	})
}

// EditTokenizerConfig replaces or creates tokenizer_config.json in files, if edit sets or deletes
// any of its keys.
func EditTokenizerConfig(files map[string][]byte, edit func(config map[string]any)) (err error) {
	var original map[string]any
	if data := files[tokenizer.ConfigFile]; data != nil {
		decoder := json.NewDecoder(bytes.NewReader(data))
		decoder.UseNumber() // model_max_length is often an integer of 31 digits.
		if err := decoder.Decode(&original); err != nil {
			return fmt.Errorf("%s: %w", tokenizer.ConfigFile, err)
		}
	}

	config := map[string]any{}
	maps.Copy(config, original)
	edit(config)
	if !reflect.DeepEqual(original, config) {
		files[tokenizer.ConfigFile], err = json.MarshalIndent(config, "", "  ")
	}
	return err
}

// WriteFiles writes files, by their slash-separated names, to dir, which it creates if needed. It
// skips those that are up to date.
func WriteFiles(dir string, files map[string][]byte) error {
	for name, data := range files {
		path := filepath.Join(dir, filepath.FromSlash(name))
		if hasContent(path, data) {
			continue
		}
		if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
			return err
		}
		if err := fsutil.WriteFileAtomic(path, data); err != nil {
			return err
		}
	}
	return nil
}

// hasContent reports whether path is a regular file that holds data.
func hasContent(path string, data []byte) bool {
	info, err := os.Lstat(path)
	if err != nil || !info.Mode().IsRegular() || info.Size() != int64(len(data)) {
		return false
	}
	current, err := os.ReadFile(path)
	return err == nil && bytes.Equal(current, data)
}

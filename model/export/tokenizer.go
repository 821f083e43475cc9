package export

import (
	"encoding/json"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fsutil"
)

// TokenizerFiles returns the files of the tokenizer in dir. For a decoder-only model, they get a
// chat template that gives the prompts of t with any loader's defaults.
func TokenizerFiles(dir fs.FS, t tokenizer.Tokenizer) (map[string][]byte, error) {
	files, err := tokenizer.ReadFiles(dir)
	if err != nil || !tokenizer.DecoderOnly(t) {
		return files, err
	}

	template := tokenizer.StandaloneTemplate(t)
	files[tokenizer.ChatFile] = []byte(template)
	delete(files, tokenizer.ToolChatFile) // The template includes it.

	// Transformers before 4.47 reads only this copy.
	const configFile = "tokenizer_config.json"
	var config map[string]json.RawMessage
	if data := files[configFile]; json.Unmarshal(data, &config) == nil && config != nil {
		config["chat_template"], _ = json.Marshal(template) // A string can be encoded.
		files[configFile], err = json.MarshalIndent(config, "", "  ")
	}
	return files, err
}

// ReadTokenizer adds the contents of the tokenizer's files to a map, by name.
func ReadTokenizer(dir fs.FS, into map[string][]byte) error {
	files, err := tokenizer.ReadFiles(dir)
	maps.Copy(into, files)
	return err
}

// WriteTokenizer writes the result of [TokenizerFiles] to dir, which it creates if needed.
func WriteTokenizer(dir string, files map[string][]byte) error {
	for name, data := range files {
		path := filepath.Join(dir, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
			return err
		}
		if err := fsutil.WriteFileAtomic(path, data); err != nil {
			return err
		}
	}
	return nil
}

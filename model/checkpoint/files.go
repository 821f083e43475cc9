package checkpoint

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
)

// ConfigFiles returns the names of the configuration files that OpenModel reads. Only the first,
// config.json, is required. They include the modules of sentence-transformers with their small
// weights.
func ConfigFiles() []string {
	return []string{
		configFile, generationFile,
		"modules.json", "sentence_bert_config.json", "config_sentence_transformers.json", "1_Pooling/config.json",
		"2_Dense/config.json", "2_Dense/model.safetensors", "3_Dense/config.json", "3_Dense/model.safetensors",
	}
}

// maxConfig limits the JSON files that ReadConfigFiles returns, in bytes. Parsing one can take
// a hundred times its size.
const maxConfig = 4 << 20

// ReadConfigFiles returns the contents of the [ConfigFiles] in fsys, by name. An unreadable file
// counts as absent. A large one is an error, because a coordinator parses these files in its own
// process before it downloads a model.
func ReadConfigFiles(fsys fs.FS) (map[string][]byte, error) {
	files := map[string][]byte{}
	for _, name := range ConfigFiles() {
		limit := int64(maxJSON)
		if path.Ext(name) == ".json" {
			limit = maxConfig
		}

		data, err := readAtMost(fsys, name, limit)
		if errors.Is(err, errTooLarge) {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		if err == nil {
			files[name] = data
		}
	}
	return files, nil
}

var errTooLarge = errors.New("the file is too large")

// readAtMost reads a file of at most limit bytes. The error for a larger one wraps errTooLarge.
func readAtMost(fsys fs.FS, name string, limit int64) ([]byte, error) {
	tooLarge := fmt.Errorf("%w, want at most %d bytes", errTooLarge, limit)
	if info, err := fs.Stat(fsys, name); err == nil && info.Size() > limit {
		return nil, tooLarge
	}

	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	data, err := io.ReadAll(io.LimitReader(f, limit+1)) // The file may have grown or been replaced.
	if int64(len(data)) > limit {
		return nil, tooLarge
	}
	return data, err
}

// FindWeights returns the name of the weights file or of the shard index, given a test for file
// existence. Like Transformers, it prefers safetensors to pickles and a single file to an index.
func FindWeights(has func(name string) bool) (file, index string, err error) {
	for _, form := range weightForms {
		if has(form.file) {
			return form.file, "", nil
		}
		if has(form.index) {
			return "", form.index, nil
		}
	}
	return "", "", fmt.Errorf("found none of %s, %s, %s and %s", weightsFile, indexFile, torchFile, torchIndexFile)
}

var weightForms = []struct{ file, index string }{{weightsFile, indexFile}, {torchFile, torchIndexFile}}

// ModelFiles lists the weight files and the other files that OpenModel reads from fsys. It excludes
// tokenizer files.
func ModelFiles(fsys fs.FS) (weights, others []string, err error) {
	has := func(name string) bool { return exists(fsys, name) }
	for _, name := range ConfigFiles() {
		if has(name) {
			others = append(others, name)
		}
	}

	file, index, err := FindWeights(has)
	if err != nil {
		return nil, nil, err
	}
	if index == "" {
		return []string{file}, others, nil
	}

	data, err := readSmall(fsys, index)
	if err != nil {
		return nil, nil, err
	}

	shards, err := parseIndex(data)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", index, err)
	}
	return slices.Compact(slices.Sorted(maps.Values(shards))), append(others, index), nil
}

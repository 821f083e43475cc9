package checkpoint

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"syscall"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/fsutil"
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

// ReadConfigFiles returns the contents of the [ConfigFiles] in fsys, by name. A directory counts
// as absent. A large file is an error, because a coordinator parses these files in its own
// process before it downloads a model.
func ReadConfigFiles(fsys fs.FS) (map[string][]byte, error) {
	files := map[string][]byte{}
	for _, name := range ConfigFiles() {
		limit := int64(maxJSON)
		if path.Ext(name) == ".json" {
			limit = maxConfig
		}

		data, err := fsutil.ReadAtMost(fsys.Open, name, limit)
		if err == nil {
			files[name] = data
		} else if !fault.IsMissing(err) && !errors.Is(err, syscall.EISDIR) {
			return nil, err
		}
	}
	return files, nil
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
	files := &probe{fsys: fsys}
	for _, name := range ConfigFiles() {
		if files.has(name) {
			others = append(others, name)
		}
	}

	file, index, err := FindWeights(files.has)
	if err := cmp.Or(files.err, err); err != nil {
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

package tokenizer

import (
	"errors"
	"io/fs"
	"maps"
	"testing/fstest"
)

// ReadFiles returns the contents of a directory's tokenizer files, keyed by file name. It includes
// only files that were read while a tokenizer parsed successfully, so a symbolic link to a secret
// under one of those names is omitted and the result is safe to share.
func ReadFiles(dir fs.FS) (map[string][]byte, error) {
	from := parsedFiles{all: fstest.MapFS{}, read: map[string][]byte{}}
	for _, name := range Files() {
		if data, err := readFile(dir, name); err == nil {
			from.all[name] = &fstest.MapFile{Data: data}
		} else if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errLFSPointer) {
			return nil, err
		}
	}

	// The parser reads only the first vocabulary format that it finds. Remove each format after its
	// turn, so that the later formats are also validated and collected.
	files := map[string][]byte{}
	for _, preferred := range []string{modelFile, jsonFile, vocabFile} {
		if from.all[preferred] != nil || len(files) == 0 {
			if _, err := openFS(from); err == nil {
				maps.Copy(files, from.read)
			}
		}
		clear(from.read)
		delete(from.all, preferred)
	}

	return files, nil
}

// parsedFiles records the files that a parser opens.
type parsedFiles struct {
	all  fstest.MapFS
	read map[string][]byte
}

func (p parsedFiles) Open(name string) (fs.File, error) {
	if f := p.all[name]; f != nil {
		p.read[name] = f.Data
	}
	return p.all.Open(name)
}

// AsDirectory wraps the contents of a single tokenizer file, as accepted by [OpenFile], in an
// in-memory directory under the standard name of its format.
func AsDirectory(data []byte) fs.FS {
	if isJSON(data) {
		return fstest.MapFS{jsonFile: {Data: data}}
	}
	return fstest.MapFS{modelFile: {Data: data}}
}

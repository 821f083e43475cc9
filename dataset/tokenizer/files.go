package tokenizer

import (
	"errors"
	"io/fs"
	"maps"
	"testing/fstest"
)

// ReadFiles returns the files in a directory that parse as its tokenizer, by name. Other content
// under the same names, such as a link to a key, is left out, so the result is safe to pass on.
func ReadFiles(dir fs.FS) (map[string][]byte, error) {
	from := parsedFiles{all: fstest.MapFS{}, read: map[string][]byte{}}
	for _, name := range Files() {
		if data, err := readFile(dir, name); err == nil {
			from.all[name] = &fstest.MapFile{Data: data}
		} else if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errLFSPointer) {
			return nil, err
		}
	}

	files := map[string][]byte{}
	for _, preferred := range []string{modelFile, jsonFile, vocabFile} { // Each hides the later ones.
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

// AsDirectory returns a directory whose tokenizer is that of a file for [OpenFile].
func AsDirectory(data []byte) fs.FS {
	if isJSON(data) {
		return fstest.MapFS{jsonFile: {Data: data}}
	}
	return fstest.MapFS{modelFile: {Data: data}}
}

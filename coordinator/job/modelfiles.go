package job

import (
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"testing/fstest"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/tiny"
)

// tokenizerFiles returns the files in a model directory that parse as its tokenizer. Other content
// under the same names, such as a link to a key, is left out.
func tokenizerFiles(dir fs.FS) (map[string][]byte, error) {
	from := parsedFiles{all: fstest.MapFS{}, read: map[string][]byte{}}
	for _, name := range tokenizer.Files() {
		if data, err := fs.ReadFile(dir, name); err == nil {
			from.all[name] = &fstest.MapFile{Data: data}
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}

	files := map[string][]byte{}
	for range 2 { // spiece.model takes precedence, so tokenizer.json needs a pass without it.
		if _, err := tokenizer.OpenFS(from, "model"); err == nil {
			maps.Copy(files, from.read)
		}
		clear(from.read)
		delete(from.all, "spiece.model")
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

// readExportedFiles sets ExportedFiles while the job loads, so that its process runs their parsers
// and they cannot be swapped later.
func (j *Job) readExportedFiles() (err error) {
	if j.ModelPath == "" && !j.Spec.FineTunes() {
		return nil // Workers have the embedded model.
	}

	var dir fs.FS = tiny.FS()
	if j.ModelPath != "" {
		dir = j.Roots.DirFS(j.ModelPath)
	}
	j.ExportedFiles, err = tokenizerFiles(dir)
	if err != nil {
		return err
	}

	const name = "generation_config.json"
	if data, err := fs.ReadFile(dir, name); err == nil && json.Valid(data) {
		j.ExportedFiles[name] = data
	}
	return nil
}

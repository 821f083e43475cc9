package job

import (
	"encoding/json"
	"io/fs"
	"maps"
	"path/filepath"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/model/export"
	"github.com/dptune/dpt/model/tiny"
)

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
	j.ExportedFiles, err = tokenizer.ReadFiles(dir)
	if err != nil {
		return err
	}

	if data, err := fs.ReadFile(dir, generationFile); err == nil && json.Valid(data) {
		j.ExportedFiles[generationFile] = data
	}
	return nil
}

// readAdapterFiles sets tokenizerFiles for a decoder-only model, whose chat template the result
// must fix, and for a tokenizer other than the model's.
func (l *loader) readAdapterFiles() (err error) {
	dir := l.tokenizerDir
	switch s := l.settings; {
	case s.Tokenizer != "":
		dir, err = l.chosenTokenizerDir()
	case dir == nil && l.Model.DecoderOnly:
		dir = l.Roots.DirFS(s.Model)
	}

	if dir != nil {
		l.tokenizerFiles, err = export.TokenizerFiles(dir, l.Tokenizer)
	}
	return redact.Contents("the tokenizer", err)
}

// chosenTokenizerDir returns Settings.Tokenizer as a directory, even if it is a file.
func (l *loader) chosenTokenizerDir() (fs.FS, error) {
	path := l.settings.Tokenizer
	if info, err := l.Roots.Stat(path); err == nil && info.IsDir() {
		return l.Roots.DirFS(path), nil
	}

	data, err := fs.ReadFile(l.Roots.DirFS(filepath.Dir(path)), filepath.Base(path))
	if err != nil {
		return nil, err
	}
	return tokenizer.AsDirectory(data), nil
}

// modelFiles returns the files besides the config and the weights of a fine-tuned model.
func (j *Job) modelFiles() map[string][]byte {
	if j.tokenizerFiles == nil {
		return j.ExportedFiles
	}
	files := maps.Clone(j.tokenizerFiles)
	if data, ok := j.ExportedFiles[generationFile]; ok {
		files[generationFile] = data
	}
	return files
}

const generationFile = "generation_config.json"

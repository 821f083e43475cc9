package job

import (
	"encoding/json"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/model/export"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/tiny"
)

// readExportedFiles sets ExportedFiles while the job loads, so that they cannot be swapped after
// their parsers have accepted them.
func (j *Job) readExportedFiles() (err error) {
	if j.ModelPath == "" && !j.Spec.FineTunes() {
		return nil // Workers have the embedded model.
	}

	var dir fs.FS = tiny.FS()
	if j.ModelPath != "" {
		dir = fsutil.DirFS(j.ModelPath)
	}
	j.ExportedFiles, err = tokenizer.ReadFiles(dir)
	if err != nil {
		return err
	}

	data, err := fs.ReadFile(dir, generationFile)
	if fault.IsIO(err) {
		return err
	}
	if json.Valid(data) {
		j.ExportedFiles[generationFile] = data
	}
	return nil
}

// readAdapterFiles sets tokenizerFiles.
func (l *loader) readAdapterFiles() error {
	files, err := l.readTokenizerFiles()
	if err != nil {
		return err
	}

	if err := tokenizer.CheckOptions(l.Tokenizer, files[tokenizer.ConfigFile]); err != nil {
		return err
	}
	l.tokenizerFiles = files
	return export.MatchTokenizer(files, l.Tokenizer)
}

// readTokenizerFiles returns the files of the job's tokenizer in a new map.
func (l *loader) readTokenizerFiles() (map[string][]byte, error) {
	switch {
	case l.settings.Tokenizer != "":
		dir, err := l.chosenTokenizerDir()
		if err != nil {
			return nil, err
		}
		return tokenizer.ReadFiles(dir)
	case l.tokenizerDir != nil:
		return tokenizer.ReadFiles(l.tokenizerDir)
	case l.ModelPath == "":
		return tokenizer.ReadFiles(tiny.FS())
	}

	files := maps.Clone(l.ExportedFiles)
	delete(files, generationFile)
	return files, nil
}

// chosenTokenizerDir returns Settings.Tokenizer as a directory, even if it is a file.
func (l *loader) chosenTokenizerDir() (fs.FS, error) {
	path := l.settings.Tokenizer
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if info.IsDir() {
		return fsutil.DirFS(path), nil
	}

	data, err := fs.ReadFile(fsutil.DirFS(filepath.Dir(path)), filepath.Base(path))
	if err != nil {
		return nil, err
	}
	return tokenizer.AsDirectory(data), nil
}

// modelFiles returns the files besides the config and the weights of a fine-tuned model.
func (j *Job) modelFiles() map[string][]byte {
	files := maps.Clone(j.tokenizerFiles)
	if data, ok := j.ExportedFiles[generationFile]; ok {
		files[generationFile] = nn.WithoutConstraints(data)
	}
	return files
}

const generationFile = "generation_config.json"

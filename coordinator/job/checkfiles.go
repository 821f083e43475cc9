package job

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/model/hub"
)

// CheckFiles checks that the files and directories in the settings exist. It runs in the
// coordinator, so it parses no file, not even the index of an archive, and does not contact the
// hub. Nil roots allow any path.
func (s Settings) CheckFiles(roots fsutil.Roots) error {
	if s.Model != "" && !hub.IsName(s.Model) {
		if err := wantFile(roots, "model", s.Model, "config.json"); err != nil {
			return err
		}
	}

	for name, path := range map[string]string{
		"tokenizer": s.Tokenizer, "validation data": s.ValData, "initial adapter": s.Init,
	} {
		if path != "" {
			if err := wantFile(roots, name, path, ""); err != nil {
				return err
			}
		}
	}

	tasks, err := ParseTasks(s.Task, s.TaskConfigs...)
	if err != nil || hub.IsDataURL(s.Data) {
		return err
	}
	if strings.EqualFold(filepath.Ext(s.Data), ".zip") {
		return wantFile(roots, "data", s.Data, "")
	}

	data, err := dataset.OpenDirIn(roots, s.Data)
	if err != nil {
		return err
	}

	for _, task := range tasks {
		exists, err := dataset.MayHaveTrainingSplit(data, task)
		if err != nil {
			return errors.New(redact.Message(err))
		}
		if !exists {
			return fmt.Errorf("data directory %s has no training split of task %s, want it in a directory %s",
				s.Data, task.Name(), task.Dir())
		}
	}

	return nil
}

// wantFile checks that path exists and, if file is not empty, that it is a directory containing
// file.
func wantFile(roots fsutil.Roots, what, path, file string) error {
	info, err := roots.Stat(path)
	switch {
	case err != nil:
		return fmt.Errorf("%s %s: %w", what, path, fsutil.StripPath(err))
	case file == "":
		return nil
	case !info.IsDir():
		return fmt.Errorf("%s %s is a file, want a directory with %s", what, path, file)
	}

	if _, err := roots.Stat(filepath.Join(path, file)); err != nil {
		return fmt.Errorf("%s %s: %s: %w", what, path, file, fsutil.StripPath(err))
	}
	return nil
}

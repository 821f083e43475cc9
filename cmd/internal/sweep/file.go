package sweep

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
)

const (
	// GridFile is the name of a sweep's grid in its directory.
	GridFile = "sweep.json"
	// RunsDir is the subdirectory that holds the outputs of local runs.
	RunsDir = "runs"
)

// WriteGrid writes g to dir. It returns an error without modifying dir if a different grid is
// already there.
func WriteGrid(dir string, g Grid) error {
	if err := g.Validate(); err != nil {
		return err
	}

	data, err := json.MarshalIndent(g, "", "  ")
	if err != nil {
		return fmt.Errorf("sweep: %w", err)
	}

	path := filepath.Join(dir, GridFile)
	if err := owned.RefuseLink(path); err != nil {
		return err
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		have, err := ReadGrid(dir)
		if err != nil {
			return err
		}
		// Encoding the grid again hides the differences between the formats of versions.
		current, err := json.MarshalIndent(have, "", "  ")
		if err != nil || !bytes.Equal(current, data) {
			return fmt.Errorf("%s: holds a different sweep; use the same settings as before or another directory", path)
		}
		return nil
	}

	// The grid is written before the results, so results without one are not a sweep's.
	never := func([]byte) bool { return false }
	if err := owned.CheckFile(filepath.Join(dir, File), never); err != nil {
		return err
	}

	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("sweep directory: %w", err)
	}
	return fsutil.WriteFileAtomic(path, append(data, '\n'))
}

// ReadGrid reads what WriteGrid wrote, and validates it.
func ReadGrid(dir string) (Grid, error) {
	path := filepath.Join(dir, GridFile)
	data, err := fsutil.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Grid{}, fmt.Errorf("%s: found no %s, want a directory that dpt sweep wrote", dir, GridFile)
	} else if err != nil {
		return Grid{}, fmt.Errorf("sweep: %w", err)
	}

	var g Grid
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&g); err != nil {
		return Grid{}, fmt.Errorf("%s: %w", path, err)
	}
	if err := g.Validate(); err != nil {
		return Grid{}, fmt.Errorf("%s: %w", path, err)
	}

	return g, nil
}

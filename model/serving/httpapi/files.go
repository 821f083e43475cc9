package httpapi

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dptune/dpt/model/adapter"
)

// PollInterval is how often Watch checks for changed files.
const PollInterval = time.Second

// Files keeps a Library in sync with adapter files. It is not safe for concurrent use.
type Files struct {
	library *Library
	logger  *slog.Logger
	named   map[string]string   // paths by name
	dir     string              // "" if there is none
	seen    map[string]seenFile // by name
}

// seenFile records the state of an adapter file at its last load.
type seenFile struct {
	path string
	info fs.FileInfo // nil if the file was missing
}

// NewFiles returns a loader for the named paths and, if dir is not empty, for the adapters in dir:
// NAME.safetensors files, PEFT adapter directories and run directories.
func NewFiles(l *Library, named map[string]string, dir string, logger *slog.Logger) *Files {
	return &Files{library: l, logger: logger, named: named, dir: dir, seen: map[string]seenFile{}}
}

// Load performs the initial load. An invalid named adapter is an error; an invalid adapter in the
// directory is logged and skipped.
func (f *Files) Load() error {
	for _, name := range slices.Sorted(maps.Keys(f.named)) {
		if err := f.read(name, f.named[name]); err != nil {
			return err
		}
	}
	return f.Poll()
}

// Watch calls Poll periodically until ctx is done.
func (f *Files) Watch(ctx context.Context) {
	ticker := time.NewTicker(PollInterval)
	defer ticker.Stop()
	failed := ""
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		err := f.Poll()
		if err != nil && err.Error() != failed {
			f.logger.Error("adapter directory scan failed", "reason", err)
		}
		failed = ""
		if err != nil {
			failed = err.Error()
		}
	}
}

// Poll reloads changed files and removes adapters that were deleted from the directory. If a new
// version is invalid, the previous one is kept.
func (f *Files) Poll() error {
	paths := maps.Clone(f.named)
	if paths == nil {
		paths = map[string]string{}
	}
	if f.dir != "" {
		entries, err := os.ReadDir(f.dir)
		if err != nil {
			return fmt.Errorf("read adapter directory: %w", err)
		}
		for _, e := range entries {
			name := strings.TrimSuffix(e.Name(), ".safetensors")
			path := filepath.Join(f.dir, e.Name())
			if strings.HasPrefix(name, ".") || paths[name] != "" || adapterFile(path) == "" {
				continue
			}
			paths[name] = path
		}
	}
	for _, name := range slices.Sorted(maps.Keys(paths)) {
		if !f.changed(name, paths[name]) {
			continue
		}
		if err := f.read(name, paths[name]); err != nil {
			kept := f.library.Get(name) != nil
			f.logger.Error("adapter not loaded", "adapter", name, "reason", err, "kept_previous", kept)
		}
	}
	for name := range f.seen {
		if paths[name] == "" {
			delete(f.seen, name)
			f.library.Remove(name)
			f.logger.Info("adapter removed because its file was deleted", "adapter", name)
		}
	}
	return nil
}

// adapterFile returns the file to watch for the adapter at path, or "" if path holds no adapter.
func adapterFile(path string) string {
	info, err := os.Stat(path)
	if err != nil {
		return ""
	}
	if !info.IsDir() {
		if strings.HasSuffix(path, ".safetensors") {
			return path
		}
		return ""
	}
	if best := adapter.InRun(path); best != "" {
		return best
	}
	for _, name := range []string{"adapter_model.safetensors", "adapter_model.bin"} {
		file := filepath.Join(path, name)
		if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() {
			return file
		}
	}
	return ""
}

// changed reports whether an adapter's file changed since it was last loaded.
func (f *Files) changed(name, path string) bool {
	old, ok := f.seen[name]
	file := adapterFile(path)
	if file == "" {
		file = path
	}
	info, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) && ok {
		return false // Keep serving a named adapter whose file was deleted.
	}
	return !ok || old.path != file || err != nil || old.info == nil || !sameFile(old.info, info)
}

// sameFile reports whether a file's identity, size and modification time are unchanged.
func sameFile(old, now fs.FileInfo) bool {
	return os.SameFile(old, now) && old.Size() == now.Size() && old.ModTime().Equal(now.ModTime())
}

func (f *Files) read(name, path string) error {
	// Stat before reading, so that a concurrent change triggers another reload.
	file := adapterFile(path)
	if file == "" {
		file = path
	}
	info, err := os.Stat(file)
	f.seen[name] = seenFile{path: file, info: info}
	if err != nil {
		return err
	}
	from := path
	if file == adapter.InRun(path) {
		from = file
	}
	p, err := adapter.Read(from)
	if err != nil {
		return err
	}
	reload := f.library.Get(name) != nil
	if err := f.library.Set(name, from, p); err != nil {
		return err
	}
	f.logger.Info("adapter loaded", "adapter", name, "from", from, "step", p.Metadata["step"], "reload", reload)
	return nil
}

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

	"github.com/dptune/dpt/model/checkpoint"
)

// PollInterval is the time between two looks for files that have changed.
const PollInterval = time.Second

// Files are the prompts that are read from files, and read again when these change. It is for one
// goroutine.
type Files struct {
	library *Library
	logger  *slog.Logger
	named   map[string]string   // paths by name
	dir     string              // "" if there is none
	seen    map[string]seenFile // by name
}

// seenFile is a prompt's file as it was last read.
type seenFile struct {
	path string
	info fs.FileInfo // nil if there was none
}

// NewFiles serves the prompts of named paths, and those in dir unless that is "": NAME.safetensors,
// a PEFT adapter NAME/, or a run's output directory NAME/ with its prompt.safetensors.
func NewFiles(l *Library, named map[string]string, dir string, logger *slog.Logger) *Files {
	return &Files{library: l, logger: logger, named: named, dir: dir, seen: map[string]seenFile{}}
}

// Load reads all prompts for the first time. A prompt that --prompt names must be good; one in the
// directory that cannot be used is logged and left out.
func (f *Files) Load() error {
	for _, name := range slices.Sorted(maps.Keys(f.named)) {
		if err := f.read(name, f.named[name]); err != nil {
			return err
		}
	}
	return f.Poll()
}

// Watch polls until ctx ends.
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
			f.logger.Error("prompts not looked for", "reason", err)
		}
		failed = ""
		if err != nil {
			failed = err.Error()
		}
	}
}

// Poll reads the files that have changed, and forgets the prompts whose files have left the
// directory. The prompt from before stays where the new file cannot be used.
func (f *Files) Poll() error {
	paths := maps.Clone(f.named)
	if paths == nil {
		paths = map[string]string{}
	}
	if f.dir != "" {
		entries, err := os.ReadDir(f.dir)
		if err != nil {
			return fmt.Errorf("--prompt-dir: %w", err)
		}
		for _, e := range entries {
			name := strings.TrimSuffix(e.Name(), ".safetensors")
			path := filepath.Join(f.dir, e.Name())
			if strings.HasPrefix(name, ".") || paths[name] != "" || promptFile(path) == "" {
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
			f.logger.Error("prompt not loaded", "prompt", name, "reason", err, "older_one_stays", kept)
		}
	}
	for name := range f.seen {
		if paths[name] == "" {
			delete(f.seen, name)
			f.library.Remove(name)
			f.logger.Info("prompt is served no more: its file is gone", "prompt", name)
		}
	}
	return nil
}

// promptFile is the file that tells of changes of the prompt at a path: the path itself, or a file
// in the directory of a run or an adapter; "" if there is no prompt.
func promptFile(path string) string {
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
	for _, name := range []string{"prompt.safetensors", "adapter_model.safetensors", "adapter_model.bin"} {
		file := filepath.Join(path, name)
		if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() {
			return file
		}
	}
	return ""
}

// changed reports whether a prompt's file is another than the one read last.
func (f *Files) changed(name, path string) bool {
	old, ok := f.seen[name]
	file := promptFile(path)
	if file == "" {
		file = path
	}
	info, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) && ok {
		return false // a file named by --prompt is gone: the prompt stays
	}
	return !ok || old.path != file || err != nil || old.info == nil || !sameFile(old.info, info)
}

// sameFile reports whether a path still leads to the same file with the same contents, as far as
// the file system tells.
func sameFile(old, now fs.FileInfo) bool {
	return os.SameFile(old, now) && old.Size() == now.Size() && old.ModTime().Equal(now.ModTime())
}

// read loads a prompt.
func (f *Files) read(name, path string) error {
	// The file is looked at before it is read: if it changes in between, it is read again.
	file := promptFile(path)
	if file == "" {
		file = path
	}
	info, err := os.Stat(file)
	f.seen[name] = seenFile{path: file, info: info}
	if err != nil {
		return err
	}
	from := path
	if filepath.Base(file) == "prompt.safetensors" {
		from = file
	}
	p, err := checkpoint.ReadPrompt(from)
	if err != nil {
		return err
	}
	again := f.library.Get(name) != nil
	if err := f.library.Set(name, from, p); err != nil {
		return err
	}
	f.logger.Info("prompt loaded", "prompt", name, "from", from, "step", p.Metadata["step"], "again", again)
	return nil
}

package httpapi

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/serving"
)

// Prompt is an immutable entry of a Library.
type Prompt struct {
	*serving.Prompt
	Name     string
	Metadata map[string]string
	From     string // source file or job
	Loaded   time.Time
	schemas  map[string]*pipeline.Schema // keyed by task name; "" is the first task
}

// Schema returns the schema of the named task, or of the first task if the name is empty.
func (p *Prompt) Schema(task string) (*pipeline.Schema, error) {
	if f, ok := p.schemas[task]; ok {
		return f, nil
	}
	return pipeline.SchemaFromMetadata(p.Metadata, task)
}

// Library holds prompts by name. It is safe for concurrent use.
type Library struct {
	backbone *model.Backbone // used only to validate prompts
	logger   *slog.Logger

	mu      sync.RWMutex
	prompts map[string]*Prompt
}

// NewLibrary returns an empty library of prompts for a model.
func NewLibrary(b *model.Backbone, logger *slog.Logger) *Library {
	return &Library{backbone: b, logger: logger, prompts: map[string]*Prompt{}}
}

// Get returns the named prompt, or nil.
func (l *Library) Get(name string) *Prompt {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.prompts[name]
}

// List returns the prompts sorted by name.
func (l *Library) List() []*Prompt {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return slices.SortedFunc(maps.Values(l.prompts), func(a, b *Prompt) int { return strings.Compare(a.Name, b.Name) })
}

// Len returns the number of prompts.
func (l *Library) Len() int {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return len(l.prompts)
}

// CheckName verifies that a prompt name is safe to use in URLs and JSON.
func CheckName(name string) error {
	bad := func(c rune) bool { return c <= ' ' || c == 0x7f || strings.ContainsRune(`"\/?#%`, c) }
	if name == "" || len(name) > 128 || strings.ContainsFunc(name, bad) {
		return fmt.Errorf("invalid prompt name %q; use 1 to 128 printable characters other than spaces and "+
			`"\/?#%%`, name)
	}
	return nil
}

// Set adds or replaces a prompt. Requests in flight keep using the previous version.
func (l *Library) Set(name, from string, file adapter.File) error {
	if err := CheckName(name); err != nil {
		return err
	}
	first, err := pipeline.CheckPrompt(l.backbone, from, file)
	if err != nil {
		return err
	}
	small, err := serving.NewPrompt(file)
	if err != nil {
		return fmt.Errorf("prompt %s: %w", from, err)
	}
	p := &Prompt{Prompt: small, Name: name, Metadata: file.Metadata, From: from, Loaded: time.Now()}
	p.schemas = map[string]*pipeline.Schema{"": first}
	if task := first.Task.Name(); task != "" {
		p.schemas[task] = first
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.prompts[name] = p
	return nil
}

// Remove deletes the named prompt.
func (l *Library) Remove(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.prompts, name)
}

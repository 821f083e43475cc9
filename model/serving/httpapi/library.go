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
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/serving"
)

// Prompt is one that is served. It does not change.
type Prompt struct {
	*serving.Prompt
	Name     string
	Metadata map[string]string
	From     string // a file, or a coordinator's job
	Loaded   time.Time
	forms    map[string]*pipeline.Schema // by the task's name, and the first under ""
}

// Form is how the prompt is asked for a task; "" is its first.
func (p *Prompt) Form(task string) (*pipeline.Schema, error) {
	if f, ok := p.forms[task]; ok {
		return f, nil
	}
	return pipeline.SchemaFromMetadata(p.Metadata, task) // its error names the tasks
}

// Library holds prompts by name. Its methods may be called from any goroutine.
type Library struct {
	backbone *model.Backbone // for its sizes and digest only
	logger   *slog.Logger

	mu      sync.RWMutex
	prompts map[string]*Prompt
}

// NewLibrary returns an empty library of prompts for a model.
func NewLibrary(b *model.Backbone, logger *slog.Logger) *Library {
	return &Library{backbone: b, logger: logger, prompts: map[string]*Prompt{}}
}

// Get returns the prompt of a name; nil if there is none.
func (l *Library) Get(name string) *Prompt {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.prompts[name]
}

// List returns the prompts in the order of their names.
func (l *Library) List() []*Prompt {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return slices.SortedFunc(maps.Values(l.prompts), func(a, b *Prompt) int { return strings.Compare(a.Name, b.Name) })
}

// Len is the number of prompts.
func (l *Library) Len() int {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return len(l.prompts)
}

// CheckName returns an error unless a prompt may have the name: it stands in URLs, and in JSON.
func CheckName(name string) error {
	bad := func(c rune) bool { return c <= ' ' || c == 0x7f || strings.ContainsRune(`"\/?#%`, c) }
	if name == "" || len(name) > 128 || strings.ContainsFunc(name, bad) {
		return fmt.Errorf("found the name %q, want 1 to 128 letters, digits or signs, without spaces and any of "+
			`"\/?#%%`, name)
	}
	return nil
}

// Set serves a prompt under a name from now on. A query that is under way keeps the one it has.
func (l *Library) Set(name, from string, file checkpoint.Prompt) error {
	if err := CheckName(name); err != nil {
		return err
	}
	first, err := pipeline.CheckPrompt(l.backbone, from, file, l.logger)
	if err != nil {
		return err
	}
	small, err := serving.NewPrompt(file)
	if err != nil {
		return fmt.Errorf("prompt %s: %w", from, err)
	}
	p := &Prompt{Prompt: small, Name: name, Metadata: file.Metadata, From: from, Loaded: time.Now()}
	p.forms = map[string]*pipeline.Schema{"": first}
	if task := first.Task.Name(); task != "" {
		p.forms[task] = first
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.prompts[name] = p
	return nil
}

// Remove serves a name no more.
func (l *Library) Remove(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.prompts, name)
}

package httpapi

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/serving"
)

// Adapter is an immutable entry of a Library.
type Adapter struct {
	*serving.Adapter
	Name      string
	Metadata  map[string]string
	From      string // source file or job
	Loaded    time.Time
	schemas   []*pipeline.Schema
	tokenizer tokenizer.Tokenizer

	warnedOfPrefix sync.Once
}

// query returns the query of an input. It warns once if a client sends inputs that it has formatted itself.
func (a *Adapter) query(in *pipeline.Input, logger *slog.Logger) serving.Query {
	for _, schema := range a.schemas {
		if prefix := schema.Task.Prefix(schema.Template); prefix.IsRepeatedIn(in.Source) {
			a.warnedOfPrefix.Do(func() {
				logger.Warn(dataset.RepeatedPrefix, "adapter", a.Name, "prefix", string(prefix))
			})
		}
	}
	return in.Query(a.Adapter)
}

// Schema returns the schema of the named task, or of the first task if the name is empty.
func (a *Adapter) Schema(task string) (*pipeline.Schema, error) {
	var names []string
	for _, schema := range a.schemas {
		if task == "" || schema.Task.Name() == task {
			return schema, nil
		}
		names = append(names, cmp.Or(schema.Task.Name(), "none"))
	}
	return nil, fmt.Errorf("found task %q, want one of the adapter's: %s", task, strings.Join(names, ", "))
}

// Library holds adapters by name. It is safe for concurrent use.
type Library struct {
	backbone *model.Backbone // used only to validate adapters
	pre      pipeline.Preprocessor
	logger   *slog.Logger

	mu       sync.RWMutex
	adapters map[string]*Adapter
}

// NewLibrary returns an empty library of adapters for a model and its preprocessor.
func NewLibrary(b *model.Backbone, pre pipeline.Preprocessor, logger *slog.Logger) *Library {
	return &Library{backbone: b, pre: pre, logger: logger, adapters: map[string]*Adapter{}}
}

// Get returns the named adapter, or nil.
func (l *Library) Get(name string) *Adapter {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.adapters[name]
}

// List returns the adapters sorted by name.
func (l *Library) List() []*Adapter {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return slices.SortedFunc(maps.Values(l.adapters), func(a, b *Adapter) int {
		return strings.Compare(a.Name, b.Name)
	})
}

// Len returns the number of adapters.
func (l *Library) Len() int {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return len(l.adapters)
}

// CheckName verifies that an adapter name is safe to use in URLs and JSON.
func CheckName(name string) error {
	bad := func(c rune) bool { return c <= ' ' || c == 0x7f || strings.ContainsRune(`"\/?#%`, c) }
	if name == "" || len(name) > 128 || strings.ContainsFunc(name, bad) {
		return fmt.Errorf("invalid adapter name %q; use 1 to 128 printable characters other than spaces and "+
			`"\/?#%%`, name)
	}
	return nil
}

// Set adds or replaces an adapter. Requests in flight keep using the previous version.
func (l *Library) Set(name, from string, file adapter.File) error {
	if err := CheckName(name); err != nil {
		return err
	}

	schemas, err := l.pre.CheckAdapter(l.backbone, from, file, l.logger)
	if err != nil {
		return err
	}

	compact, err := serving.NewAdapter(file)
	if err != nil {
		return fmt.Errorf("adapter %s: %w", from, err)
	}

	served := &Adapter{Adapter: compact, Name: name, Metadata: file.Metadata, From: from, Loaded: time.Now()}
	served.schemas = schemas
	served.tokenizer, err = l.pre.TokenizerOf(from, file)
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.adapters[name] = served
	return nil
}

// Remove deletes the named adapter.
func (l *Library) Remove(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.adapters, name)
}

package dataset

import (
	"fmt"
	"io/fs"
	"slices"
	"sync"

	"github.com/dptune/dpt/dataset/internal/rows"
)

// cache holds what a task has learned from its files. A start needs the training rows to infer the task,
// to find the holdout and to build each split, and would otherwise parse them as often.
//
// An entry's key describes the files and every option that affects it, so copies of a task share the
// cache however they differ. A nil *cache holds nothing. It is safe for concurrent use.
type cache struct {
	mu      sync.Mutex
	entries map[string]any
}

// lookUp returns an entry, or the zero value. The empty key has none.
func lookUp[T any](c *cache, key string) (value T) {
	if c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		value, _ = c.entries[key].(T)
	}
	return value
}

func (c *cache) keep(key string, value any) {
	if c == nil || key == "" {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[string]any{}
	}
	c.entries[key] = value
}

// Release frees the rows that the task has kept from reading its files. It then reads them again when
// it needs them.
func (t Task) Release() {
	if c := t.Config().cache; c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.entries = nil
	}
}

// cacheKey returns a key that changes with the files and with the other parts. It is empty if the files
// have no path that identifies them.
func cacheKey(fsys fs.FS, names []string, parts ...any) string {
	if _, hasPath := fsys.(namedFS); !hasPath {
		return ""
	}
	for _, name := range names {
		info, err := fs.Stat(fsys, name)
		if err != nil {
			return "" // Reading the file reports it.
		}
		parts = append(parts, displayPath(fsys, name), info.Size(), info.ModTime().UnixNano())
	}
	return fmt.Sprintf("%#v", parts)
}

// cachedRows holds the used columns of a whole file.
type cachedRows struct {
	optional []string // optional is the Options.Optional with which they were read.
	explicit []string // explicit is their Dialect.Explicit, which the file does not contradict.
	batches  []*rows.Batch
}

// rowsKey returns the key of a file's cachedRows.
func rowsKey(fsys fs.FS, name string, opt rows.Options) string {
	opt.Optional, opt.Watched, opt.Explicit = nil, nil, nil
	if _, format, _, _ := rows.FormatOf(name); format != ".json" { // Only a document has several tables.
		opt.Keys, opt.AllTables = nil, false
	}
	return cacheKey(fsys, []string{name}, "rows", opt)
}

// serves reports whether the rows have all that opt reads.
func (c *cachedRows) serves(opt rows.Options) bool {
	isSubset := func(some, all []string) bool {
		return !slices.ContainsFunc(some, func(name string) bool {
			return !slices.ContainsFunc(all, func(other string) bool { return rows.SameName(name, other) })
		})
	}
	return c != nil && isSubset(opt.Optional, c.optional) && isSubset(opt.Explicit, c.explicit)
}

package download

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func newCache(t *testing.T, most int64) *Cache {
	return &Cache{Dir: filepath.Join(t.TempDir(), "cache"), Max: most, Logger: slog.New(slog.DiscardHandler)}
}

// filler fills an entry with a file of a size.
func filler(size int) func(string, func(int64) error) error {
	return func(dir string, makeRoom func(int64) error) error {
		if err := makeRoom(int64(size)); err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(dir, "file"), make([]byte, size), 0o600)
	}
}

// entries returns the names of the complete cache entries.
func (c *Cache) entries(t *testing.T) (names []string) {
	t.Helper()
	all, err := os.ReadDir(c.Dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range all {
		if e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names
}

func TestCacheStaysWithinItsBound(t *testing.T) {
	c := newCache(t, 100)
	open := func(name string, size int) *Entry {
		t.Helper()
		e, err := c.Open(t.Context(), name, filler(size))
		if err != nil {
			t.Fatal(err)
		}
		return e
	}
	expect := func(names ...string) {
		t.Helper()
		if got := c.entries(t); !slices.Equal(got, names) {
			t.Errorf("the cache has %v, want %v", got, names)
		}
	}
	// Set the times explicitly so that the order does not depend on the clock's resolution.
	used := func(name string, ago time.Duration) {
		t.Helper()
		then := time.Now().Add(-ago)
		if err := os.Chtimes(filepath.Join(c.Dir, name+lockSuffix), then, then); err != nil {
			t.Fatal(err)
		}
	}
	a, b := open("a", 40), open("b", 40)
	a.Close()
	b.Close()
	used("a", time.Hour)
	used("b", 2*time.Hour)
	open("c", 40).Close() // b was used before a
	expect("a", "c")

	a = open("a", 1000) // This is a cache hit.
	used("a", 2*time.Hour)
	open("d", 60).Close() // a is in use
	expect("a", "d")
	_, err := c.Open(t.Context(), "e", filler(61))
	if err == nil ||
		!strings.Contains(err.Error(), "40 bytes are in use, so another 61 bytes would exceed the capacity of 100") {
		t.Errorf("cache full of entries in use: got %v", err)
	}
	a.Close()
	_, err = c.Open(t.Context(), "e", filler(101))
	if err == nil || !strings.Contains(err.Error(), "the download of 101 bytes exceeds the capacity of 100 bytes") {
		t.Errorf("larger than the cache: %v", err)
	}
}

// Partial files are kept for the next attempt, and a corrupt entry is refilled.
func TestCacheFills(t *testing.T) {
	c := newCache(t, 100)
	broken := errors.New("broken off")
	_, err := c.Open(t.Context(), "a", func(dir string, _ func(int64) error) error {
		return errors.Join(os.WriteFile(filepath.Join(dir, "half"), nil, 0o600), broken)
	})
	if !errors.Is(err, broken) {
		t.Fatalf("an attempt that breaks off: %v", err)
	}
	fills := 0
	fill := func(dir string, makeRoom func(int64) error) error {
		fills++
		if _, err := os.Stat(filepath.Join(dir, "half")); (err == nil) != (fills == 1) {
			t.Errorf("fill %d: leftovers of the previous attempt: %v", fills, err)
		}
		return filler(10)(dir, makeRoom)
	}
	for want := range 2 {
		one, err := c.Open(t.Context(), "a", fill)
		if err != nil {
			t.Fatal(err)
		}
		two, err := c.Open(t.Context(), "a", fill)
		if err != nil {
			t.Fatal(err)
		}
		if fills != want+1 {
			t.Errorf("filled %d times, want %d", fills, want+1)
		}
		// Both discard the entry. The second must not remove the refilled one.
		if err := one.Discard(t.Context()); err != nil {
			t.Fatal(err)
		}
		three, err := c.Open(t.Context(), "a", filler(10))
		if err != nil {
			t.Fatal(err)
		}
		if err := two.Discard(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(filepath.Join(three.Dir, "file")); err != nil {
			t.Error(err)
		}
		if err := three.Discard(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// concurrently calls f(0) to f(n-1) in separate goroutines and waits for them.
func concurrently(n int, f func(i int)) {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { f(i) })
	}
	wg.Wait()
}

// Workers that start together fill an entry once and then keep it open. If it is corrupt, they all
// discard it, and one of them fills it again.
func TestCacheIsShared(t *testing.T) {
	for range 10 {
		c := newCache(t, 100)
		var fills atomic.Int32
		entries := make([]*Entry, 8)
		open := func(i int) {
			var err error
			entries[i], err = c.Open(t.Context(), "a", func(dir string, makeRoom func(int64) error) error {
				fills.Add(1)
				return filler(10)(dir, makeRoom)
			})
			if err != nil {
				t.Error(err)
			}
		}
		concurrently(len(entries), open)
		if n := fills.Load(); n != 1 || t.Failed() {
			t.Fatalf("filled %d times, want once", n)
		}
		concurrently(len(entries), func(i int) {
			if err := entries[i].Discard(t.Context()); err != nil {
				t.Error(err)
			}
			open(i)
		})
		if n := fills.Load(); n != 2 || t.Failed() {
			t.Fatalf("filled %d times after discarding, want twice", n)
		}
		for _, e := range entries {
			if _, err := os.Stat(filepath.Join(e.Dir, "file")); err != nil {
				t.Error(err)
			}
			e.Close()
		}
	}
}

// Processes that need the same entry evicted do not mistake each other for its users.
func TestCacheEvictsConcurrently(t *testing.T) {
	for range 10 {
		c := newCache(t, 100)
		old, err := c.Open(t.Context(), "old", filler(100))
		if err != nil {
			t.Fatal(err)
		}
		old.Close()
		concurrently(4, func(i int) {
			e, err := c.Open(t.Context(), strconv.Itoa(i), filler(10))
			if err != nil {
				t.Error(err)
				return
			}
			e.Close()
		})
		if got, want := c.entries(t), []string{"0", "1", "2", "3"}; !slices.Equal(got, want) {
			t.Fatalf("the cache has %v, want %v", got, want)
		}
	}
}

// A miss never waits for a process that merely has the entry open, because that process may run
// indefinitely.
func TestCacheRefillsDeletedEntryInUse(t *testing.T) {
	c := newCache(t, 100)
	first, err := c.Open(t.Context(), "a", filler(10))
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	if err := os.RemoveAll(first.Dir); err != nil {
		t.Fatal(err)
	}
	// With a canceled context, Open fails if it has to wait.
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	second, err := c.Open(ctx, "a", filler(10))
	if err != nil {
		t.Fatal(err)
	}
	defer second.Close()
	if _, err := os.Stat(filepath.Join(second.Dir, "file")); err != nil {
		t.Error(err)
	}
}

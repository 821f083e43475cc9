package download

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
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
	require.NoError(t, err)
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
		require.NoError(t, err)
		return e
	}

	expect := func(names ...string) {
		t.Helper()
		assert.Equal(t, names, c.entries(t))
	}

	// Set the times explicitly so that the order does not depend on the clock's resolution.
	used := func(name string, ago time.Duration) {
		t.Helper()
		then := time.Now().Add(-ago)
		require.NoError(t, os.Chtimes(filepath.Join(c.Dir, name+lockSuffix), then, then))
	}

	a := open("a", 40)
	b := open("b", 40)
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
	assert.ErrorContains(t, err, "40 bytes are in use, so another 61 bytes would exceed the capacity of 100",
		"cache full of entries in use")

	a.Close()
	_, err = c.Open(t.Context(), "e", filler(101))
	assert.ErrorContains(t, err, "the download of 101 bytes exceeds the capacity of 100 bytes", "larger than the cache")
}

// Partial files are kept for the next attempt, and a corrupt entry is refilled.
func TestCacheFills(t *testing.T) {
	c := newCache(t, 100)
	broken := errors.New("broken off")
	_, err := c.Open(t.Context(), "a", func(dir string, _ func(int64) error) error {
		return errors.Join(os.WriteFile(filepath.Join(dir, "half"), nil, 0o600), broken)
	})
	require.ErrorIs(t, err, broken, "an attempt that breaks off")

	fills := 0
	fill := func(dir string, makeRoom func(int64) error) error {
		fills++
		_, err := os.Stat(filepath.Join(dir, "half"))
		assert.Equalf(t, fills == 1, err == nil, "fill %d: leftovers of the previous attempt: %v", fills, err)

		return filler(10)(dir, makeRoom)
	}

	for want := range 2 {
		one, err := c.Open(t.Context(), "a", fill)
		require.NoError(t, err)
		two, err := c.Open(t.Context(), "a", fill)
		require.NoError(t, err)
		assert.Equal(t, want+1, fills)

		// Both discard the entry. The second must not remove the refilled one.
		require.NoError(t, one.Discard(t.Context()))
		three, err := c.Open(t.Context(), "a", filler(10))
		require.NoError(t, err)
		require.NoError(t, two.Discard(t.Context()))
		_, err = os.Stat(filepath.Join(three.Dir, "file"))
		assert.NoError(t, err)
		require.NoError(t, three.Discard(t.Context()))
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
			assert.NoError(t, err)
		}

		concurrently(len(entries), open)
		require.Equal(t, int32(1), fills.Load())
		require.False(t, t.Failed())

		concurrently(len(entries), func(i int) {
			assert.NoError(t, entries[i].Discard(t.Context()))

			open(i)
		})
		require.Equal(t, int32(2), fills.Load())
		require.False(t, t.Failed())

		for _, e := range entries {
			_, err := os.Stat(filepath.Join(e.Dir, "file"))
			assert.NoError(t, err)

			e.Close()
		}
	}
}

// Processes that need the same entry evicted do not mistake each other for its users.
func TestCacheEvictsConcurrently(t *testing.T) {
	for range 10 {
		c := newCache(t, 100)
		old, err := c.Open(t.Context(), "old", filler(100))
		require.NoError(t, err)
		old.Close()

		concurrently(4, func(i int) {
			e, err := c.Open(t.Context(), strconv.Itoa(i), filler(10))
			if !assert.NoError(t, err) {
				return
			}

			e.Close()
		})
		require.Equal(t, []string{"0", "1", "2", "3"}, c.entries(t))
	}
}

// A miss never waits for a process that merely has the entry open, because that process may run
// indefinitely.
func TestCacheRefillsDeletedEntryInUse(t *testing.T) {
	c := newCache(t, 100)
	first, err := c.Open(t.Context(), "a", filler(10))
	require.NoError(t, err)
	defer first.Close()
	require.NoError(t, os.RemoveAll(first.Dir))

	// With a canceled context, Open fails if it has to wait.
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	second, err := c.Open(ctx, "a", filler(10))
	require.NoError(t, err)
	defer second.Close()
	_, err = os.Stat(filepath.Join(second.Dir, "file"))
	assert.NoError(t, err)
}

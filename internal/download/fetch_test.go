package download

import (
	"bytes"
	"context"
	"crypto/sha1"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"time"
)

// fast disables the backoff.
var fast = Options{Pause: time.Nanosecond, Silence: time.Hour}

func content(n int) []byte {
	data := make([]byte, n)
	source := rand.New(rand.NewPCG(1, uint64(n)))
	for i := range data {
		data[i] = byte(source.Uint32())
	}
	return data
}

func fileOf(data []byte) File {
	sum := sha256.Sum256(data)
	return File{Size: int64(len(data)), Sum: sum[:]}
}

// flakySource counts its calls and interrupts each stream after a number of bytes.
type flakySource struct {
	data   []byte
	most   int // Zero disables the interruption.
	calls  atomic.Int32
	offset atomic.Int64
}

func (g *flakySource) open(_ context.Context, offset int64) (io.ReadCloser, error) {
	g.calls.Add(1)
	g.offset.Store(offset)
	rest := bytes.NewReader(g.data[offset:])
	if g.most == 0 || g.most >= rest.Len() {
		return io.NopCloser(rest), nil
	}
	cut := iotest.ErrReader(errors.New("connection reset"))
	return io.NopCloser(io.MultiReader(io.LimitReader(rest, int64(g.most)), cut)), nil
}

func want(t *testing.T, path string, data []byte) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, data) {
		t.Errorf("the file has %d bytes (%v), want the %d that were announced", len(got), err, len(data))
	}
	entries, err := os.ReadDir(filepath.Dir(path))
	if err != nil || len(entries) != 1 {
		t.Errorf("%d files beside one another (%v), want the one alone", len(entries), err)
	}
}

func TestFetch(t *testing.T) {
	for _, size := range []int{0, 1, 5 << 20} {
		data := content(size)
		git := sha1.Sum(append(fmt.Appendf(nil, "blob %d\x00", size), data...))
		for _, file := range []File{fileOf(data), {Size: int64(size), Sum: git[:]}, {Size: int64(size)}} {
			g := &flakySource{data: data, most: 2 << 20}
			path := filepath.Join(t.TempDir(), "file")
			var there int64
			o := fast
			o.Progress = func(n int64) {
				if n < there {
					t.Errorf("progress decreased from %d to %d", there, n)
				}
				there = n
			}
			if err := Fetch(t.Context(), path, file, g.open, o); err != nil {
				t.Fatal(err)
			}
			want(t, path, data)
			if there != file.Size {
				t.Errorf("the last progress is %d, want %d", there, file.Size)
			}

			// A matching file is kept, and a different one is replaced.
			before := g.calls.Load()
			if err := Fetch(t.Context(), path, file, g.open, fast); err != nil || g.calls.Load() != before {
				t.Errorf("cached file: %v after %d calls, want none", err, g.calls.Load()-before)
			}
			if err := os.WriteFile(path, append(bytes.Clone(data), 'x'), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := Fetch(t.Context(), path, file, g.open, fast); err != nil {
				t.Fatal(err)
			}
			want(t, path, data)
		}
	}
}

// Fetch resumes a partial download unless it is corrupt.
func TestResume(t *testing.T) {
	data := content(100_000)
	path := filepath.Join(t.TempDir(), "file")
	once := fast
	once.Attempts = 1
	g := &flakySource{data: data, most: 60_000}
	err := Fetch(t.Context(), path, fileOf(data), g.open, once)
	if err == nil || !strings.Contains(err.Error(), "connection reset (after 1 attempts, with 60000 bytes of 100000") {
		t.Fatalf("a stream that breaks off: %v", err)
	}
	if err := Fetch(t.Context(), path, fileOf(data), g.open, once); err != nil || g.offset.Load() != 60_000 {
		t.Fatalf("the retry starts at offset %d (%v), want 60000", g.offset.Load(), err)
	}
	want(t, path, data)

	for name, left := range map[string][]byte{
		"other bytes": content(50_000),
		"too long":    content(200_000),
		"all":         data,
	} {
		if err := errors.Join(os.Remove(path), os.WriteFile(path+incomplete, left, 0o600)); err != nil {
			t.Fatal(err)
		}
		if err := Fetch(t.Context(), path, fileOf(data), (&flakySource{data: data}).open, once); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		want(t, path, data)
	}
}

func TestRefused(t *testing.T) {
	data := content(1000)
	other := bytes.Clone(data)
	other[500]++
	gone := errors.New("it is gone")
	for name, c := range map[string]struct {
		from Source
		file File
		want string
	}{
		"other bytes": {(&flakySource{data: other}).open, fileOf(data), "1000 bytes with digest "},
		"more":        {(&flakySource{data: append(other, 1)}).open, fileOf(data), "at least 1001 bytes, want 1000"},
		"gone": {func(context.Context, int64) (io.ReadCloser, error) { return nil, &PermanentError{gone} },
			fileOf(data), "it is gone"},
		"half a digest": {(&flakySource{data: data}).open, File{Size: 9, Sum: make([]byte, 16)}, "digest of 16, want"},
		"no room":       {(&flakySource{data: data}).open, File{1 << 60, make([]byte, 32)}, "1152921504.6 GB more"},
	} {
		if name == "no room" && freeSpace(t.TempDir()) < 0 {
			continue // The free space is unknown on this platform.
		}
		dir := t.TempDir()
		err := Fetch(t.Context(), filepath.Join(dir, "file"), c.file, c.from, fast)
		if err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), dir) {
			t.Errorf("%s: %v, want an error that names the file and has %q", name, err, c.want)
		}
		if name == "no room" && !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("%s: %v, want ENOSPC", name, err)
		}
		if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
			t.Errorf("%s leaves %v (%v), want nothing", name, entries, err)
		}
	}
}

// A stalled source is retried until ctx is canceled.
func TestSilence(t *testing.T) {
	data := content(1000)
	g := &flakySource{data: data}
	o := Options{Pause: time.Nanosecond, Silence: 10 * time.Millisecond}
	from := func(ctx context.Context, offset int64) (io.ReadCloser, error) {
		if g.calls.Load() == 0 {
			g.calls.Add(1)
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return g.open(ctx, offset)
	}
	path := filepath.Join(t.TempDir(), "file")
	if err := Fetch(t.Context(), path, fileOf(data), from, o); err != nil || g.calls.Load() != 2 {
		t.Errorf("after %d calls: %v", g.calls.Load(), err)
	}

	ctx, cancel := context.WithCancelCause(t.Context())
	stopped := errors.New("stopped")
	err := Fetch(ctx, filepath.Join(t.TempDir(), "file"), fileOf(data),
		func(ctx context.Context, _ int64) (io.ReadCloser, error) {
			cancel(stopped)
			<-ctx.Done()
			return nil, ctx.Err()
		}, fast)
	if !errors.Is(err, stopped) {
		t.Errorf("stopped: %v", err)
	}
}

// Concurrent downloads of one file are deduplicated.
func TestOneFetchesForAll(t *testing.T) {
	data := content(3 << 20)
	path := filepath.Join(t.TempDir(), "file")
	g := &flakySource{data: data}
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if err := Fetch(t.Context(), path, fileOf(data), g.open, fast); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if n := g.calls.Load(); n != 1 && freeSpace(t.TempDir()) >= 0 {
		t.Errorf("%d transfers, want 1", n)
	}
	want(t, path, data)
}

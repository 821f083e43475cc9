package blobs

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/ids"
)

func open(t *testing.T, dir string) *Store {
	t.Helper()
	s, err := Open(Directory(dir), dir, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	return s
}

func blobOf(data []byte) ids.Blob {
	return ids.Blob{Digest: ids.SumState(data), Size: int64(len(data))}
}

// put writes data in chunks and returns the first error.
func put(s *Store, b ids.Blob, data []byte) error {
	w, err := s.Create(b)
	if err != nil {
		return err
	}

	for len(data) > 0 {
		n := min(len(data), 3)
		if _, err := w.Write(data[:n]); err != nil {
			return errors.Join(err, w.Abort())
		}
		data = data[n:]
	}

	return w.Commit()
}

func get(s *Store, d ids.Digest) ([]byte, error) {
	r, err := s.Open(d)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(r)
	return data, errors.Join(err, r.Close())
}

func files(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		require.ErrorIs(t, err, os.ErrNotExist)
	}

	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func TestPersistence(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "blobs")
	s := open(t, dir)
	assert.False(t, s.Any(), "a store without blobs has files")
	assert.Empty(t, files(t, dir), "a store without blobs has files")

	for _, data := range [][]byte{[]byte("one"), bytes.Repeat([]byte("two"), 100), {7}} {
		b := blobOf(data)
		assert.Falsef(t, s.Has(b.Digest), "the store has %q before it was written", data)

		for range 2 { // Storing is idempotent.
			require.NoError(t, put(s, b, data))
		}
		for _, s := range []*Store{s, open(t, dir)} {
			got, err := get(s, b.Digest)
			assert.True(t, s.Has(b.Digest))
			require.NoError(t, err)
			assert.Equal(t, data, got)
		}
	}

	_, err := get(s, ids.SumState([]byte("other")))
	assert.ErrorIs(t, err, ErrMissing, "a blob that the store does not have")

	// A reader of a blob that is removed meanwhile still reads all of it.
	one := ids.SumState([]byte("one"))
	r, err := s.Open(one)
	require.NoError(t, err)
	keep := ids.SumState([]byte{7})
	require.NoError(t, s.Keep(func(d ids.Digest) bool { return d == keep }))
	got, err := io.ReadAll(r)
	require.NoError(t, err)
	assert.Equal(t, "one", string(got), "of a blob that was removed meanwhile")

	r.Close()
	names := files(t, dir)
	require.Len(t, names, 1)
	assert.Equal(t, keep.String(), names[0])
	assert.False(t, s.Has(one))
}

// A write with the wrong content leaves no file and does not affect other blobs.
func TestWrongBytesLeaveNothing(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	old := []byte("the old one")
	require.NoError(t, put(s, blobOf(old), old))
	data := []byte("what was announced")
	b := blobOf(data)

	for _, c := range []struct {
		name string
		data []byte
		want string // A substring of the expected error.
	}{
		{"torn", data[:10], "ends after 10 bytes, want 18"},
		{"empty", nil, "ends after 0 bytes, want 18"},
		{"more", append(bytes.Clone(data), '!'), "19 bytes and more, want 18"},
		{"other", bytes.ToUpper(data),
			"has digest " + ids.SumState(bytes.ToUpper(data)).Short() + ", want " + b.Digest.Short()},
	} {
		err := put(s, b, c.data)
		content, ok := errors.AsType[*ContentError](err)
		require.Truef(t, ok, "%s: error %v", c.name, err)
		assert.Containsf(t, content.Text, c.want, "%s: error %v", c.name, err)
		assert.False(t, s.Has(b.Digest), c.name)
		assert.Len(t, files(t, dir), 1, c.name)
	}

	got, err := get(s, ids.SumState(old))
	require.NoError(t, err)
	assert.Equal(t, old, got)
}

// full is a disk with room for a few more bytes, and may fail to sync.
type full struct {
	directory
	room    int   // bytes that can still be written
	syncErr error // nil: Sync works
}

func (d *full) Create(name string) (File, error) {
	f, err := d.directory.Create(name)
	return fullFile{f, d, d.pathOf(name)}, err
}

type fullFile struct {
	File
	disk *full
	path string
}

func (f fullFile) Write(p []byte) (int, error) {
	n := min(len(p), f.disk.room)
	f.disk.room -= n
	if n, err := f.File.Write(p[:n]); err != nil || n < len(p) {
		return n, errors.Join(err, &os.PathError{Op: "write", Path: f.path, Err: syscall.ENOSPC})
	}
	return n, nil
}

func (f fullFile) Sync() error { return errors.Join(f.disk.syncErr, f.File.Sync()) }

func TestFullDisk(t *testing.T) {
	dir := t.TempDir()
	disk := &full{directory: directory{path: dir}, room: 1 << 20}
	s, err := Open(disk, dir, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	old := []byte("the old one")
	data := []byte("the new one")
	require.NoError(t, put(s, blobOf(old), old))

	disk.room = 5
	err = put(s, blobOf(data), data)
	require.ErrorIs(t, err, syscall.ENOSPC)
	require.ErrorContains(t, err, "after 5 bytes of 11")
	assert.ErrorContains(t, err, dir)
	assert.False(t, s.Has(ids.SumState(data)))
	assert.True(t, s.Has(ids.SumState(old)))
	assert.Len(t, files(t, dir), 1)

	disk.room = 1 << 20
	disk.syncErr = syscall.EIO
	err = put(s, blobOf(data), data)
	assert.ErrorIs(t, err, syscall.EIO, "a blob that could not be made durable")
	assert.False(t, s.Has(ids.SumState(data)), "a blob that could not be made durable")
	assert.Len(t, files(t, dir), 1, "a blob that could not be made durable")

	disk.syncErr = nil
	require.NoError(t, put(s, blobOf(data), data), "with room again")
	assert.True(t, s.Has(ids.SumState(data)), "with room again")
}

// Reads detect corruption, and reopening the store sets the corrupt blob aside.
func TestCorruption(t *testing.T) {
	good := []byte("good")
	bad := []byte("to be corrupt")
	flipped := bytes.Replace(bad, []byte("p"), []byte("n"), 1)
	torn := bad[:5]
	for _, c := range []struct {
		name   string
		data   []byte // This replaces the content of the bad blob.
		read   string // A substring of the expected error.
		logged string // A substring of the log after reopening.
	}{
		{"flipped", flipped, "has digest", "of 13 bytes has digest " + ids.SumState(flipped).Short()},
		{"torn", torn, "has 5 bytes, want 13", "of 5 bytes has digest " + ids.SumState(torn).Short()},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			s := open(t, dir)
			for _, data := range [][]byte{good, bad} {
				require.NoError(t, put(s, blobOf(data), data))
			}

			d := ids.SumState(bad)
			partial := d.String() + ".3.tmp"
			for name, data := range map[string][]byte{d.String(): c.data, partial: {'x'}, "stray": {'x'}} {
				require.NoError(t, os.WriteFile(filepath.Join(dir, name), data, 0o644))
			}

			_, err := get(s, d)
			require.ErrorIs(t, err, ErrCorrupt)
			require.ErrorContains(t, err, c.read)
			assert.ErrorContains(t, err, dir)

			var log bytes.Buffer
			again, err := Open(Directory(dir), dir, slog.New(slog.NewTextHandler(&log, nil)))
			require.NoError(t, err)
			assert.False(t, again.Has(d), "the reopened store has the corrupt blob")
			assert.True(t, again.Has(ids.SumState(good)), "the reopened store lacks the good blob")

			for _, want := range []string{c.logged, "stray"} {
				assert.Containsf(t, log.String(), want, "opened again the store does not log %q", want)
			}
			_, err = os.Stat(filepath.Join(dir, partial))
			assert.ErrorIs(t, err, os.ErrNotExist, "the partial file of a crashed process was not removed")
			require.NoError(t, put(again, blobOf(bad), bad), "the corrupt blob cannot be stored again")
			assert.True(t, again.Has(d), "the corrupt blob cannot be stored again")
			require.NoError(t, again.Discard(d), "discarded")
			assert.False(t, again.Has(d), "discarded")
		})
	}
}

func TestOpenDeletesOnlyItsOwnLeftovers(t *testing.T) {
	digest := ids.SumState([]byte("blob")).String()
	for name, survives := range map[string]bool{
		digest + ".12" + partialSuffix: false,
		digest + corruptSuffix:         false,
		digest + ".copy.tmp":           true,
		"notes.tmp":                    true,
		"notes.corrupt":                true,
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte("text"), 0o644))

		open(t, dir)
		_, err := os.Stat(path)
		assert.Equal(t, survives, err == nil, name)
	}
}

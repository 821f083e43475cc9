package owned

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func write(t *testing.T, dir, name, text string) {
	t.Helper()
	path := filepath.Join(dir, name)
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o644))
}

func read(t *testing.T, dir, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, name))
	require.NoError(t, err)
	return string(data)
}

// writeSealed writes a file as a command does that runs to its end.
func writeSealed(t *testing.T, d Dir, name string) {
	t.Helper()
	require.NoError(t, d.Reserve(name))
	write(t, d.path, name, "dpt's")
	require.NoError(t, d.Seal(name))
}

// Each case prepares a directory in which a command then wants to write, or remove, sub/file.
func TestWhoseFile(t *testing.T) {
	const name = "sub/file"
	for _, c := range []struct {
		name     string
		prepare  func(t *testing.T, d Dir)
		inTheWay string // It is empty if the file may be written.
		link     bool
		survives bool // The file exists after Remove.
	}{
		{name: "missing", prepare: func(*testing.T, Dir) {}},
		{name: "empty", survives: true, prepare: func(t *testing.T, d Dir) { write(t, d.path, name, "") }},
		{name: "the user's", inTheWay: name, survives: true, prepare: func(t *testing.T, d Dir) {
			write(t, d.path, name, "mine")
		}},
		{name: "sealed", prepare: func(t *testing.T, d Dir) { writeSealed(t, d, name) }},
		{name: "left by a crash", prepare: func(t *testing.T, d Dir) {
			require.NoError(t, d.Reserve(name))
			write(t, d.path, name, "dpt's")
		}},
		{name: "edited", prepare: func(t *testing.T, d Dir) {
			writeSealed(t, d, name)
			write(t, d.path, name, "edited")
		}},
		{name: "reserved but not written", inTheWay: name, survives: true, prepare: func(t *testing.T, d Dir) {
			require.NoError(t, d.Reserve(name))
			require.NoError(t, d.Seal(name))
			write(t, d.path, name, "mine")
		}},
		{name: "another command's", inTheWay: name, survives: true, prepare: func(t *testing.T, d Dir) {
			writeSealed(t, In(d.path, "other"), name)
		}},
		{name: "a link to the user's", inTheWay: name, link: true, survives: true, prepare: func(t *testing.T, d Dir) {
			write(t, d.path, "sub/target", "mine")
			require.NoError(t, os.Symlink("target", d.pathOf(name)))
		}},
		{name: "a listed link", inTheWay: name, link: true, survives: true, prepare: func(t *testing.T, d Dir) {
			require.NoError(t, d.Reserve(name))
			write(t, d.path, "sub/target", "mine")
			require.NoError(t, os.Symlink("target", d.pathOf(name)))
		}},
		{name: "a link to nothing", inTheWay: name, link: true, prepare: func(t *testing.T, d Dir) {
			require.NoError(t, os.Mkdir(d.pathOf("sub"), 0o755))
			require.NoError(t, os.Symlink("target", d.pathOf(name)))
		}},
		{name: "a directory", inTheWay: name, survives: true, prepare: func(t *testing.T, d Dir) {
			require.NoError(t, d.Reserve(name))
			write(t, d.path, name+"/notes", "mine")
		}},
		{name: "a file in place of its directory", inTheWay: "sub", prepare: func(t *testing.T, d Dir) {
			write(t, d.path, "sub", "mine")
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := In(t.TempDir(), "test")
			c.prepare(t, d)

			var want error
			if c.inTheWay != "" {
				want = &ForeignError{Path: d.pathOf(c.inTheWay), Link: c.link}
			}
			assert.Equal(t, want, d.Check(name))

			require.NoError(t, d.Remove(name))
			_, err := os.Stat(d.pathOf(name))
			assert.Equal(t, c.survives, err == nil)
		})
	}
}

func TestEditsAreKeptAside(t *testing.T) {
	var log bytes.Buffer
	d := In(t.TempDir(), "test").WithLogger(slog.New(slog.NewTextHandler(&log, nil)))
	for _, c := range []struct {
		use   func(names ...string) error
		aside string
		stays bool
	}{
		{d.Reserve, "card.edited", false},
		{d.Remove, "card.edited-2", false},
		{d.ReserveInPlace, "card.edited-3", true},
	} {
		writeSealed(t, d, "card")
		write(t, d.path, "card", c.aside)
		require.NoError(t, c.use("card"))
		assert.Equal(t, c.aside, read(t, d.path, c.aside))
		assert.Equal(t, c.stays, exists(d.pathOf("card")), c.aside)
		assert.Contains(t, log.String(), c.aside)
	}
}

func TestOneErrorNamesEveryFileInTheWay(t *testing.T) {
	d := In(t.TempDir(), "test")
	write(t, d.path, "first", "mine")
	write(t, d.path, "second", "mine")
	err := d.Check("first", "missing", "second")
	assert.ErrorContains(t, err, d.pathOf("first")+", "+d.pathOf("second"))
	assert.ErrorContains(t, err, "dpt_test_files.json")
}

func TestRemoveKeepsOtherFilesOfADirectory(t *testing.T) {
	d := In(t.TempDir(), "test")
	writeSealed(t, d, "shared/file")
	writeSealed(t, d, "own/file")
	write(t, d.path, "shared/notes", "mine")

	require.NoError(t, d.Remove("shared/file", "own/file"))
	assert.Equal(t, "mine", read(t, d.path, "shared/notes"))
	assert.NoDirExists(t, d.pathOf("own"))
}

func TestListCannotClaimFilesOutside(t *testing.T) {
	parent := t.TempDir()
	write(t, parent, "notes", "mine")
	write(t, parent, "out/dpt_test_files.json", `{"files_written_by_dpt": {"../notes": ""}}`)

	require.NoError(t, In(filepath.Join(parent, "out"), "test").Remove("../notes"))
	assert.Equal(t, "mine", read(t, parent, "notes"))
}

func TestRemoveThroughALinkThatLeavesTheDirectory(t *testing.T) {
	digestOfText := fmt.Sprintf("%x", sha256.Sum256([]byte("text")))
	for _, c := range []struct {
		name     string
		recorded string
		content  string
		survives bool
	}{
		{"sealed", digestOfText, "text", false},
		{"unsealed", unsealed, "text", true},
		{"another digest", digestOfText, "other text", true},
		{"empty", digestOfText, "", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			outside := t.TempDir()
			write(t, outside, "notes", c.content)
			d := In(t.TempDir(), "test")
			require.NoError(t, os.Symlink(outside, d.pathOf("dir")))
			require.NoError(t, d.write(list{Files: map[string]string{"dir/notes": c.recorded}}))

			require.NoError(t, d.Remove("dir/notes"))
			_, err := os.Stat(filepath.Join(outside, "notes"))
			assert.Equal(t, c.survives, err == nil)
		})
	}
}

func TestListThatIsALink(t *testing.T) {
	d := In(t.TempDir(), "test")
	target := filepath.Join(t.TempDir(), "target")
	require.NoError(t, os.Symlink(target, d.listPath()))

	assert.Equal(t, &ForeignError{Path: d.listPath(), Link: true}, d.Reserve("file"))
	assert.NoFileExists(t, target)
}

func TestOpenInPlaceFollowsOnlyLinksToDirectories(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "real/notes", "mine")
	for name, target := range map[string]string{"to-file": "real/notes", "to-nothing": "missing"} {
		link := filepath.Join(dir, name)
		require.NoError(t, os.Symlink(target, link))
		_, err := OpenInPlace(link, 0o644)
		assert.Equal(t, &ForeignError{Path: link, Link: true}, err)
	}
	assert.NoFileExists(t, filepath.Join(dir, "missing"))

	require.NoError(t, os.Symlink("real", filepath.Join(dir, "to-dir")))
	file, err := OpenInPlace(filepath.Join(dir, "to-dir", "new"), 0o644)
	require.NoError(t, err)
	require.NoError(t, file.Close())
	assert.FileExists(t, filepath.Join(dir, "real", "new"))
}

func TestUsersFileWithTheNameOfTheList(t *testing.T) {
	for _, text := range []string{"mine", "{}", `{"other": 1}`} {
		d := In(t.TempDir(), "test")
		write(t, d.path, "dpt_test_files.json", text)
		assert.Equal(t, &ForeignError{Path: d.listPath()}, d.Reserve("file"))
		assert.Equal(t, text, read(t, d.path, "dpt_test_files.json"))
	}
}

func TestReplace(t *testing.T) {
	d := In(filepath.Join(t.TempDir(), "new"), "test")
	replace := func(text string, names ...string) error {
		return d.Replace(func(dir string) error {
			for _, name := range names {
				write(t, dir, name, text)
			}
			return nil
		})
	}

	require.NoError(t, replace("first", "kept", "sub/stale"))
	write(t, d.path, "notes", "mine")
	require.NoError(t, replace("second", "kept"))
	assert.Equal(t, "second", read(t, d.path, "kept"))
	assert.NoDirExists(t, d.pathOf("sub"))

	var foreign *ForeignError
	require.ErrorAs(t, replace("third", "kept", "notes"), &foreign)
	assert.Equal(t, d.pathOf("notes"), foreign.Path)
	assert.Equal(t, "second", read(t, d.path, "kept"))
	assert.Equal(t, "mine", read(t, d.path, "notes"))

	names, err := filesBelow(d.path)
	require.NoError(t, err)
	assert.Equal(t, []string{"dpt_test_files.json", "kept", "notes"}, names)
}

func TestCheckFile(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "empty", "")
	write(t, dir, "ours", "dpt wrote this")
	write(t, dir, "theirs", "notes")
	write(t, dir, "directory/notes", "notes")
	require.NoError(t, syscall.Mkfifo(filepath.Join(dir, "pipe"), 0o600))

	isOurs := func(head []byte) bool { return bytes.HasPrefix(head, []byte("dpt")) }
	for _, name := range []string{"missing", "empty", "ours", "pipe"} {
		assert.NoError(t, CheckFile(filepath.Join(dir, name), isOurs), name)
	}
	for _, name := range []string{"theirs", "directory"} {
		path := filepath.Join(dir, name)
		assert.Equal(t, &ForeignError{Path: path}, CheckFile(path, isOurs))
	}
}

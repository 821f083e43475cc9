package replica_test

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fixture"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/internal/testutil"
)

// logFile is the name of the log's file in a state directory.
const logFile = "raft.db"

// open opens a single replica.
func open(dir string) (*replica.Node, error) {
	return replica.Open(dir, replica.Storage{}, nil, 0, slog.New(slog.DiscardHandler))
}

// dirWithTenSteps is a state directory with a job of ten steps, in a snapshot or in the log alone.
func dirWithTenSteps(t *testing.T, snapshot bool) string {
	t.Helper()
	dir := t.TempDir()
	n := fixture.OpenLeader(t, dir)
	fixture.Commit(t, n, fixture.Start(100)...)
	fixture.Commit(t, n, fixture.Steps(1, 10, 6000)...)
	stop := n.Stop
	if snapshot {
		stop = n.Close
	}
	require.NoError(t, stop())
	return dir
}

func TestNodeResumesFromDisk(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		dir := dirWithTenSteps(t, snapshot)
		n := fixture.OpenLeader(t, dir)
		n.View(func(m *fsm.Machine) {
			assert.Equalf(t, ids.Step(10), m.Step(), "after a restart (snapshot %v)", snapshot)
		})
		require.NoError(t, n.Close())
	}
}

// A bit flip anywhere in the log is either detected at startup or harmless.
func TestFlippedBitInTheLog(t *testing.T) {
	testutil.Extended(t)
	intact := dirWithTenSteps(t, false)
	good, err := os.ReadFile(filepath.Join(intact, logFile))
	require.NoError(t, err)
	refused := 0
	for at := 40; at < len(good); at += 1 + len(good)/61 {
		bad := bytes.Clone(good)
		bad[at] ^= 0x10
		dir := t.TempDir()
		require.NoError(t, os.CopyFS(dir, os.DirFS(intact)))
		path := filepath.Join(dir, logFile)
		require.NoError(t, os.WriteFile(path, bad, 0o600))
		n, err := open(dir)
		if err != nil {
			assert.ErrorContainsf(t, err, path, "byte %d flipped, want one that names the file", at)

			refused++
			continue
		}

		fixture.AwaitLeadership(t, n)
		n.View(func(m *fsm.Machine) {
			assert.Equalf(t, ids.Step(10), m.Step(), "byte %d flipped", at)
			assert.Equalf(t, byte('A'+10), m.State()[0], "byte %d flipped", at)
		})
		require.NoError(t, n.Stop())
	}

	assert.NotZero(t, refused, "no flipped byte was found")

	t.Logf("%d of some 60 flipped bytes refused; the others were in free pages", refused)
}

func TestFlippedBitInAnEntryNamesIt(t *testing.T) {
	dir := dirWithTenSteps(t, false)
	path := filepath.Join(dir, logFile)
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	at := bytes.Index(data, bytes.Repeat([]byte{'A' + 7}, 5000)) // in step 7's state
	require.GreaterOrEqual(t, at, 0, "step 7's state is not in the log's file")

	data[at+4000] ^= 1
	require.NoError(t, os.WriteFile(path, data, 0o600))
	_, err = open(dir)
	require.ErrorIs(t, err, replica.ErrCorrupt)

	for _, want := range []string{path, "entry 1"} {
		assert.ErrorContains(t, err, want)
	}
}

func TestTruncatedLog(t *testing.T) {
	dir := dirWithTenSteps(t, false)
	path := filepath.Join(dir, logFile)
	info, err := os.Stat(path)
	require.NoError(t, err)
	for _, size := range []int64{1, 4096, info.Size() / 2} {
		require.NoError(t, os.Truncate(path, size))
		_, err := open(dir)
		assert.ErrorContainsf(t, err, path, "log truncated to %d bytes, want one that names the file", size)
	}
}

// A truncated log is rejected unless only free pages were lost.
func TestLogTruncatedAnywhere(t *testing.T) {
	t.Parallel()
	intact := dirWithTenSteps(t, false)
	whole, err := os.ReadFile(filepath.Join(intact, logFile))
	require.NoError(t, err)
	refused := 0
	const cuts = 60

	for i := range cuts {
		dir := t.TempDir()
		require.NoError(t, os.CopyFS(dir, os.DirFS(intact)))
		path := filepath.Join(dir, logFile)
		size := len(whole)*(i+1)/(cuts+1) + i*7
		require.NoError(t, os.WriteFile(path, whole[:size], 0o600))
		n, err := open(dir)
		if err != nil {
			assert.ErrorContainsf(t, err, path,
				"log truncated to %d of %d bytes, want one that names the file", size, len(whole))

			refused++
			continue
		}

		fixture.AwaitLeadership(t, n)
		assert.Equalf(t, ids.Step(10), n.Status().Step, "log truncated to %d of %d bytes", size, len(whole))
		require.NoError(t, n.Close())
	}

	assert.NotZero(t, refused, "no truncation was detected")

	t.Logf("%d of %d cuts refused", refused, cuts)
}

func TestCorruptSnapshot(t *testing.T) {
	for name, corrupt := range map[string]func([]byte) []byte{
		"flipped":   func(b []byte) []byte { b[len(b)/2] ^= 1; return b },
		"truncated": func(b []byte) []byte { return b[:len(b)/2] },
		"metadata":  func(b []byte) []byte { return bytes.Replace(b, []byte(`"Index":`), []byte(`"Index":1`), 1) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			n := fixture.OpenLeader(t, dir)
			fixture.Commit(t, n, fixture.Start(1000)...)
			fixture.Commit(t, n, fixture.Steps(1, 400, 10)...)
			// its snapshot replaces the first entries of the log
			require.NoError(t, n.Close())
			files, err := filepath.Glob(filepath.Join(dir, "snapshots", "*"+replica.SnapshotExt))
			require.NoError(t, err)
			require.NotEmpty(t, files)

			for _, path := range files {
				data, err := os.ReadFile(path)
				require.NoError(t, err)
				require.NoError(t, os.WriteFile(path, corrupt(data), 0o600))
			}
			newest := files[len(files)-1]
			_, err = open(dir)
			require.ErrorIs(t, err, replica.ErrCorrupt)
			assert.ErrorContains(t, err, newest)
		})
	}
}

// TestUnreadableCommittedEntryStopsTheReplica checks that a replica stops, instead of diverging, if
// it cannot apply a committed entry.
func TestUnreadableCommittedEntryStopsTheReplica(t *testing.T) {
	n := fixture.OpenLeader(t, t.TempDir())
	defer n.Stop()

	fixture.Commit(t, n, fixture.Start(10)...)
	require.NoError(t, n.ApplyRaw([]byte("what a newer version might write")))
	select {
	case err := <-n.Broken():
		assert.ErrorContains(t, err, "cannot be applied here", "replica ends")
	case <-time.After(time.Minute):
		require.FailNow(t, "the replica is still running")
	}

	err := n.Propose(fixture.Steps(1, 1, 4)[0]).Wait()
	assert.Error(t, err, "a step was applied after an entry that could not be")

	n.View(func(m *fsm.Machine) {
		assert.Zero(t, m.Step())
	})
}

// A failed write is fatal because the disk's contents are unknown after a failed fsync.
func TestFailedWriteStopsTheReplica(t *testing.T) {
	n := fixture.OpenLeader(t, t.TempDir())
	defer n.Stop()
	fixture.Commit(t, n, fixture.Start(10)...)
	// Simulate a disk failure.
	require.NoError(t, n.CloseStore())
	assert.Error(t, n.Propose(fixture.Steps(1, 1, 4)[0]).Wait(), "a step was committed without a disk")

	select {
	case err := <-n.Broken():
		for _, want := range []string{n.LogPath(), bbolterrors.ErrDatabaseNotOpen.Error()} {
			assert.ErrorContains(t, err, want, "replica ends")
		}
	case <-time.After(time.Minute):
		require.FailNow(t, "the replica is still running")
	}
	assert.Error(t, n.StoreLog(&raft.Log{Index: 99}), "a later write was accepted")
}

// A full disk can interrupt the write that creates the log. Once it has had data, a short log is corrupt.
func TestHalfCreatedLogIsCreatedAgain(t *testing.T) {
	for pages := int64(1); pages < 4; pages++ {
		dir := dirWithTenSteps(t, false)
		path := filepath.Join(dir, logFile)
		size := pages * int64(os.Getpagesize())
		require.NoError(t, os.Truncate(path, size))
		_, err := open(dir)
		require.ErrorIs(t, err, replica.ErrCorrupt)

		require.NoError(t, os.Remove(path))
		db, err := bbolt.Open(path, 0o600, nil)
		require.NoError(t, err)
		require.NoError(t, db.Close())
		require.NoError(t, os.Truncate(path, size))
		require.NoError(t, fixture.OpenLeader(t, dir).Close())
	}
}

// The release that wrote the directory must refuse it afterward, because it would misread the new entries.
func TestEarlierFormatsOpenAndAreRaised(t *testing.T) {
	for _, earlier := range []string{"6", "7"} {
		for _, recovers := range []bool{false, true} {
			dir := dirWithTenSteps(t, false)
			path := filepath.Join(dir, "format")
			testutil.WriteFile(t, path, []byte(earlier+"\n"))

			if recovers {
				accept := func(*fsm.Machine) error { return nil }
				r, err := replica.Recover(dir, replica.Storage{}, accept, slog.New(slog.DiscardHandler))
				require.NoError(t, err)
				assert.Equal(t, ids.Step(10), r.Step)
			} else {
				n := fixture.OpenLeader(t, dir)
				assert.Equal(t, ids.Step(10), n.Status().Step)
				require.NoError(t, n.Close())
			}
			assert.Equal(t, "8\n", string(testutil.ReadFile(t, path)))
		}
	}
}

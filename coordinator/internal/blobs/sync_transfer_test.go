package blobs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fixture"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/job"
)

// testReplica is a single-node leader that serves a job's blobs.
type testReplica struct {
	node   *replica.Node
	sync   *Sync
	dir    string
	client coordpb.BlobsClient
	addr   string
}

// dial connects to services without TLS.
func dial(addr string) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
}

func newTestReplica(t *testing.T) *testReplica {
	t.Helper()
	n := fixture.OpenLeader(t, t.TempDir())
	t.Cleanup(func() {
		assert.NoError(t, n.Close())
	})

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	r := &testReplica{
		node: n,
		dir:  filepath.Join(t.TempDir(), "state", "blobs"),
		addr: listener.Addr().String(),
	}

	store, err := Open(Directory(r.dir), r.dir, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	r.sync = NewSync(SyncOptions{
		Node:        n,
		Blobs:       store,
		Dir:         r.dir,
		WorkerAddr:  r.addr,
		LoadedJob:   func() *job.Job { return nil },
		Dial:        dial,
		Admit:       func(context.Context) {},
		IdleTimeout: time.Minute,
		Logger:      slog.New(slog.DiscardHandler),
	})

	srv := grpc.NewServer()
	coordpb.RegisterBlobsServer(srv, r.sync)
	served := make(chan error, 1)
	go func() { served <- srv.Serve(listener) }()
	conn, err := dial(r.addr)
	require.NoError(t, err)
	t.Cleanup(func() {
		conn.Close()
		srv.Stop()
		assert.Contains(t, []error{nil, grpc.ErrServerStopped}, <-served) // Stop may come before Serve.
	})
	r.client = coordpb.NewBlobsClient(conn)
	fixture.Commit(t, n, fixture.Start(10)...)

	return r
}

// store uploads an optional header and the chunks.
func (r *testReplica) store(head *coordpb.BlobHeader, chunks ...[]byte) error {
	stream, err := r.client.Store(context.Background())
	if err != nil {
		return err
	}
	if head != nil {
		err = stream.Send(&coordpb.StoreBlob{Body: &coordpb.StoreBlob_Head{Head: head}})
	}

	for _, p := range chunks {
		if err == nil {
			err = stream.Send(&coordpb.StoreBlob{Body: &coordpb.StoreBlob_Data{Data: p}})
		}
	}

	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	_, err = stream.CloseAndRecv()
	return err
}

// fetch returns the content of a blob.
func (r *testReplica) fetch(digest ids.Digest) ([]byte, error) {
	stream, err := r.client.Fetch(context.Background(), &coordpb.FetchBlob{Digest: digest[:], WorkerId: "w"})
	if err != nil {
		return nil, err
	}

	var data []byte
	for {
		m, err := stream.Recv()
		if err == io.EOF {
			return data, nil
		} else if err != nil {
			return data, err
		}
		data = append(data, m.Data...)
	}
}

// requireRunning fails the test if the replica has stopped.
func (r *testReplica) requireRunning(t *testing.T) {
	t.Helper()
	select {
	case err := <-r.node.Broken():
		require.FailNow(t, fmt.Sprintf("the replica ends: %v", err))
	default:
	}
}

// holdsNothing fails the test unless the blob directory is empty.
func (r *testReplica) holdsNothing(t *testing.T) {
	t.Helper()
	entries, err := os.ReadDir(r.dir)
	if assert.NoError(t, err) {
		assert.Empty(t, entries)
	}
}

// endsWith fails the test unless the replica has ended with an error that contains the texts.
func (r *testReplica) endsWith(t *testing.T, wants ...string) {
	t.Helper()
	select {
	case err := <-r.node.Broken():
		for _, want := range wants {
			assert.ErrorContains(t, err, want, "the replica ends")
		}
	default:
		assert.Fail(t, fmt.Sprintf("the replica is still running, want an error containing %q", wants))
	}
}

// put performs an expected upload.
func (r *testReplica) put(t *testing.T, step int64, data []byte) ids.Blob {
	t.Helper()
	b := blobOfState(data)
	r.sync.ExpectUpload(Upload{"w", 1, ids.Step(step)}, b.Size)
	require.NoError(t, r.store(headOf(step, b), data))
	return b
}

// commit commits a step whose state is a blob.
func (r *testReplica) commit(t *testing.T, step int64, b ids.Blob) {
	t.Helper()
	batch := ids.Sum([]byte{byte(step)})
	fixture.Commit(t, r.node, &fsmpb.Entry{Body: &fsmpb.Entry_StepCommitted{StepCommitted: &fsmpb.StepCommitted{
		Generation:  1,
		Step:        step,
		BatchDigest: batch[:],
		StateDigest: b.Digest[:],
		StateSize:   b.Size,
		LossSum:     1,
		Tokens:      1,
		Workers:     1,
	}}})
}

// waitUntilBusy waits for an upload to start or end.
func (r *testReplica) waitUntilBusy(u Upload, want bool) {
	for {
		r.sync.mu.Lock()
		busy := r.sync.uploads[u].busy
		r.sync.mu.Unlock()
		if busy == want {
			return
		}
		time.Sleep(time.Millisecond)
	}
}

// refused fails the test unless err has the code and contains the text.
func refused(t *testing.T, what string, err error, code codes.Code, want string) {
	t.Helper()
	assert.Equal(t, code, status.Code(err), what)
	assert.ErrorContains(t, err, want, what)
}

// stateOf is a state of size bytes for a step.
func stateOf(step int64, size int) []byte { return bytes.Repeat([]byte{byte(step)}, size) }

func blobOfState(data []byte) ids.Blob {
	return ids.Blob{Digest: ids.SumState(data), Size: int64(len(data))}
}

// headOf announces the state after a step.
func headOf(step int64, b ids.Blob) *coordpb.BlobHeader {
	return &coordpb.BlobHeader{WorkerId: "w", Generation: 1, Step: step, Digest: b.Digest[:], Size: b.Size}
}

// Unexpected or mismatched uploads are rejected and leave no files.
func TestStoreRefuses(t *testing.T) {
	r := newTestReplica(t)
	data := stateOf(1, 3*coordpb.ChunkSize/2)
	b := blobOfState(data)
	r.sync.ExpectUpload(Upload{"w", 1, 1}, b.Size)

	halves := [][]byte{data[:coordpb.ChunkSize], data[coordpb.ChunkSize:]}
	for name, c := range map[string]struct {
		change func(h *coordpb.BlobHeader)
		code   codes.Code
		want   string
	}{
		"another worker's": {
			func(h *coordpb.BlobHeader) { h.WorkerId = "x" },
			codes.Aborted, "unexpected upload of the state after step 1 of generation 1 from worker x",
		},
		"another step's": {
			func(h *coordpb.BlobHeader) { h.Step = 2 },
			codes.Aborted, "unexpected upload of the state after step 2",
		},
		"another generation's": {
			func(h *coordpb.BlobHeader) { h.Generation = 2 },
			codes.Aborted, "of generation 2",
		},
		"of another size": {
			func(h *coordpb.BlobHeader) { h.Size = 5 },
			codes.InvalidArgument, "of 5 bytes, want 393216",
		},
		"without a digest": {
			func(h *coordpb.BlobHeader) { h.Digest = nil },
			codes.InvalidArgument, "digest of 0 bytes, want 32",
		},
	} {
		h := headOf(1, b)
		c.change(h)
		refused(t, name, r.store(h, halves...), c.code, c.want)
	}

	refused(t, "without a head", r.store(nil, halves...), codes.InvalidArgument, "want a head")

	for name, c := range map[string]struct {
		chunks [][]byte
		want   string
	}{
		"torn":       {halves[:1], "ends after 262144 bytes, want 393216"},
		"too much":   {append(halves[:2:2], []byte("!")), "393217 bytes and more, want 393216"},
		"wrong":      {[][]byte{halves[0], bytes.Repeat([]byte("x"), len(halves[1]))}, "has digest"},
		"big pieces": {[][]byte{make([]byte, coordpb.MaxChunkSize+1)}, "of 1048577 bytes, want at most 1048576"},
	} {
		refused(t, name, r.store(headOf(1, b), c.chunks...), codes.InvalidArgument, c.want)
		require.Falsef(t, r.sync.Has(b), "%s: the blob is here", name)
	}

	r.holdsNothing(t)
	assert.True(t, r.sync.LastTransfer("x").IsZero(), "a chunk of a refused upload counts as a transfer")
	assert.NoError(t, r.store(headOf(1, b), halves...), "the right state after all that")

	r.requireRunning(t)
}

// An upload can be retried, but not run concurrently or with different content.
func TestStore(t *testing.T) {
	r := newTestReplica(t)
	data := stateOf(1, 3*coordpb.ChunkSize/2)
	b := blobOfState(data)
	u := Upload{"w", 1, 1}
	r.sync.ExpectUpload(u, b.Size)
	halves := [][]byte{data[:coordpb.ChunkSize], data[coordpb.ChunkSize:]}

	// Start a second stream while the first is still open.
	ctx, breakOff := context.WithCancel(context.Background())
	stream, err := r.client.Store(ctx)
	require.NoError(t, err)
	require.NoError(t, stream.Send(&coordpb.StoreBlob{Body: &coordpb.StoreBlob_Head{Head: headOf(1, b)}}))
	r.waitUntilBusy(u, true)
	refused(t, "two at once", r.store(headOf(1, b), halves...), codes.Aborted, "already being uploaded")
	breakOff()
	r.waitUntilBusy(u, false)
	r.holdsNothing(t)

	require.NoError(t, r.store(headOf(1, b), halves...))
	assert.NoError(t, r.store(headOf(1, b), halves[0]), "a blob that is here already")

	other := stateOf(9, len(data))
	err = r.store(headOf(1, blobOfState(other)), other)
	refused(t, "another state after the same step", err, codes.InvalidArgument, "want "+b.Digest.Short()+" as before")
	got, err := r.fetch(b.Digest)
	require.NoError(t, err)
	assert.Equal(t, data, got)
	assert.False(t, r.sync.LastTransfer("w").IsZero(), "w sent chunks")
	assert.True(t, r.sync.LastTransfer("x").IsZero(), "x sent no chunks")

	r.requireRunning(t)
}

// An uploaded state is retained exactly as long as it can still be committed.
func TestSweep(t *testing.T) {
	r := newTestReplica(t)
	put := func(step int64) ids.Blob {
		t.Helper()
		return r.put(t, step, stateOf(step, 100))
	}

	left := func(when string, want ...ids.Blob) {
		t.Helper()
		require.NoError(t, r.sync.sweep())
		entries, err := os.ReadDir(r.dir)
		require.NoError(t, err, when)
		require.Len(t, entries, len(want), when)

		for _, b := range want {
			assert.Truef(t, r.sync.Has(b), "%s the state with digest %s is gone", when, b.Digest.Short())
		}
	}

	one := put(1)
	left("stored,", one)
	r.commit(t, 1, one)
	left("committed,", one)
	two := put(2)
	three := put(3)
	left("with two more stored,", one, two, three)
	r.commit(t, 2, two)
	left("with the next committed,", two, three)
	next := &fsmpb.GenerationStarted{Generation: 2, ResumeStep: 2, Members: []*fsmpb.Member{{Id: "w", Addr: "w:1"}}}
	fixture.Commit(t, r.node, &fsmpb.Entry{Body: &fsmpb.Entry_GenerationStarted{GenerationStarted: next}})
	left("in the next generation,", two)
}

// A corrupt blob is discarded instead of served. A single replica that needs it then stops.
func TestFetchDiscardsCorruptBlob(t *testing.T) {
	r := newTestReplica(t)
	data := stateOf(1, 1000)
	b := r.put(t, 1, data)
	r.commit(t, 1, b)
	_, err := r.fetch(ids.SumState([]byte("other")))
	assert.Equalf(t, codes.NotFound, status.Code(err), "a blob that is not here: error %v", err)

	data[500] ^= 1
	require.NoError(t, os.WriteFile(filepath.Join(r.dir, b.Digest.String()), data, 0o644))
	_, err = r.fetch(b.Digest)
	refused(t, "a corrupt blob", err, codes.Unavailable, "want "+b.Digest.Short())
	assert.False(t, r.sync.Has(b), "the corrupt blob is still here")

	// Until the job is loaded, the blob might be its initial state.
	r.sync.round(t.Context())
	r.sync.opts.LoadedJob = func() *job.Job { return &job.Job{ID: "another"} }
	r.sync.round(t.Context())
	r.requireRunning(t)
	r.sync.opts.LoadedJob = func() *job.Job { return &job.Job{ID: "job"} }
	r.sync.round(t.Context())
	r.endsWith(t, b.Digest.String(), r.dir)
}

// A full disk stops the replica before it acknowledges the upload.
func TestStoreOnAFullDisk(t *testing.T) {
	r := newTestReplica(t)
	data := stateOf(1, 100)
	b := blobOfState(data)
	r.sync.ExpectUpload(Upload{"w", 1, 1}, b.Size)
	require.NoError(t, os.MkdirAll(filepath.Dir(r.dir), 0o755))
	// where the directory should be
	require.NoError(t, os.WriteFile(r.dir, nil, 0o644))
	refused(t, "a full disk", r.store(headOf(1, b), data), codes.Unavailable, r.dir)
	r.endsWith(t, r.dir)
}

// A replica verifies the blobs that it downloads from another.
func TestFetchFromAReplica(t *testing.T) {
	from := newTestReplica(t)
	to := newTestReplica(t)
	b := from.put(t, 1, stateOf(1, 3*coordpb.ChunkSize/2))
	assert.ErrorIs(t, to.sync.fetch(t.Context(), from.addr, b), errUnwanted, "unreferenced blob")

	fixture.Commit(t, to.node, &fsmpb.Entry{Body: &fsmpb.Entry_StateOffered{StateOffered: &fsmpb.StateOffered{
		Generation: 1,
		Step:       1,
		Digest:     b.Digest[:],
		Size:       b.Size,
	}}})

	short := b
	short.Size -= 7
	err := to.sync.fetch(t.Context(), from.addr, short)
	for _, want := range []string{"want 393209", from.addr} {
		assert.ErrorContains(t, err, want, "a blob that is longer than it should be")
	}

	require.NoError(t, to.sync.fetch(t.Context(), from.addr, b))
	assert.True(t, to.sync.Has(b))

	to.requireRunning(t)
}

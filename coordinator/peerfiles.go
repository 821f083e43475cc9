package coordinator

import (
	"context"
	"io"
	"iter"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/internal/server"
	"github.com/dptune/dpt/internal/net/dial"
)

// chunkTimeout is how long a part of another replica's file may take on the slowest supported link.
const chunkTimeout = time.Minute

// peerFiles yields each other replica's copy of an output of the log's job, the leader's first. A reader is
// valid only during its iteration, and fails if the replica lacks the file.
func (p *process) peerFiles(ctx context.Context, name string) iter.Seq[io.Reader] {
	return func(yield func(io.Reader) bool) {
		addrs := p.node.Membership().WorkerAddrs()
		_, leader := p.node.Leader()
		if i := slices.Index(addrs, leader); i > 0 {
			addrs[0], addrs[i] = addrs[i], addrs[0]
		}

		for _, addr := range addrs {
			if addr == p.cfg.workerAddr() {
				continue
			}
			more := true
			if err := p.readPeerFile(ctx, addr, name, func(r io.Reader) { more = yield(r) }); err != nil {
				p.cfg.Logger.Debug("failed to read a replica's file", "address", addr, "reason", dial.Reason(err))
			}
			if !more {
				return
			}
		}
	}
}

func (p *process) readPeerFile(ctx context.Context, addr, name string, read func(io.Reader)) error {
	conn, err := p.cfg.dialReplica(addr)
	if err != nil {
		return err
	}
	defer conn.Close()

	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(ctx, server.RecordKey, p.node.Status().JobID))
	defer cancel()
	idle := time.AfterFunc(replica.ExchangeTimeout, cancel)
	defer idle.Stop()

	stream, err := coordpb.NewJobServiceClient(conn).ReadFile(ctx, &coordpb.ReadJobFile{Path: name})
	if err == nil {
		read(&chunkReader{stream: stream, idle: idle})
	}
	return err
}

// chunkReader reads a download, and restarts a timer for each of its parts.
type chunkReader struct {
	stream grpc.ServerStreamingClient[coordpb.FileChunk]
	idle   *time.Timer
	rest   []byte
}

func (r *chunkReader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 {
		r.idle.Reset(chunkTimeout)
		chunk, err := r.stream.Recv()
		if err != nil {
			return 0, err
		}
		r.rest = chunk.Data
	}

	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

package server

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/leader"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/net/dial"
)

// Files implements coordpb.JobServiceServer.
func (srv *Server) Files(m *coordpb.ListFiles, stream grpc.ServerStreamingServer[coordpb.JobFile]) error {
	defer srv.holdExit()()
	names, err := srv.findOutputs(stream.Context())
	if err != nil {
		return err
	}
	if len(names) == 0 {
		return srv.relayToHolder(m, stream)
	}

	for _, name := range names {
		file, err := outputs.OpenFile(srv.opts.Out, name)
		if err != nil {
			return srv.fileError(err)
		}

		digest := sha256.New()
		size, err := io.Copy(digest, cancelableReader{file, stream})
		file.Close()
		if err != nil {
			return srv.fileError(err)
		}

		listed := &coordpb.JobFile{Path: name, Size: size, Sha256: digest.Sum(nil), JobId: srv.node.Status().JobID}
		if err := stream.Send(listed); err != nil {
			return err
		}
	}

	return nil
}

// ReadFile implements coordpb.JobServiceServer.
func (srv *Server) ReadFile(m *coordpb.ReadJobFile, stream grpc.ServerStreamingServer[coordpb.FileChunk]) error {
	if jobID := metadata.ValueFromIncomingContext(stream.Context(), RecordKey); len(jobID) > 0 {
		return srv.sendRecord(jobID[0], m, stream)
	}

	defer srv.holdExit()()
	names, err := srv.findOutputs(stream.Context())
	if err != nil {
		return err
	}
	if len(names) == 0 {
		return srv.relayToHolder(m, stream)
	}
	return srv.sendFile(m, stream)
}

// RecordKey is the request header with which one replica asks another for its job.json or its metrics.jsonl,
// even while the job runs. Its value is the job's ID.
const RecordKey = "dpt-record"

// sendRecord answers a request with a RecordKey. It needs neither a leader nor a loaded job.
func (srv *Server) sendRecord(
	jobID string, m *coordpb.ReadJobFile, stream grpc.ServerStreamingServer[coordpb.FileChunk],
) error {
	srv.downloads.Add(1)
	defer srv.downloads.Add(-1)

	other, err := outputs.OtherOwner(srv.opts.Out, jobID)
	if err != nil {
		return srv.fileError(err)
	}
	if other != nil || m.Path != "job.json" && m.Path != "metrics.jsonl" {
		return errNoFiles
	}
	return srv.sendFile(m, stream)
}

func (srv *Server) sendFile(m *coordpb.ReadJobFile, stream grpc.ServerStreamingServer[coordpb.FileChunk]) error {
	file, err := outputs.OpenFile(srv.opts.Out, m.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return status.Errorf(codes.NotFound, "the job has no file %.200q", m.Path)
	} else if err != nil {
		return srv.fileError(err)
	}
	defer file.Close()

	if _, err := file.Seek(m.Offset, io.SeekStart); err != nil {
		return status.Errorf(codes.InvalidArgument, "offset %d, want at least 0", m.Offset)
	}

	chunk := make([]byte, coordpb.ChunkSize)
	for {
		n, err := io.ReadFull(file, chunk)
		if n > 0 {
			if err := stream.Send(&coordpb.FileChunk{Data: chunk[:n]}); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return nil
		} else if err != nil {
			return srv.fileError(err)
		}
	}
}

// cancelableReader stops reading when the call is canceled.
type cancelableReader struct {
	io.Reader
	stream grpc.ServerStream
}

func (r cancelableReader) Read(p []byte) (int, error) {
	if err := r.stream.Context().Err(); err != nil {
		return 0, err
	}
	return r.Reader.Read(p)
}

// ownFilesKey is the request header with which one replica asks another for its own copy of the
// files. Its value is the job's ID, so that a replica which lags cannot serve an earlier result.
const ownFilesKey = "dpt-own-files"

// errNoFiles is the answer of replicas whose output directories lack the result.
var errNoFiles = status.Error(codes.NotFound, "the coordinator does not have the job's files, or not its result; they "+
	"were moved or deleted, or dpt_run_files.json no longer lists them")

// findOutputs returns the files to download. There are none if the job has ended, this replica lacks
// its outputs, and the others have yet to be asked.
func (srv *Server) findOutputs(ctx context.Context) (names []string, err error) {
	askedFor := metadata.ValueFromIncomingContext(ctx, ownFilesKey)
	relayed := len(askedFor) > 0
	if !relayed {
		if err := srv.requireCurrentJob(ctx); err != nil {
			return nil, err
		}
	}
	if reason := srv.opts.Status.StartFailure.Load(); reason != nil {
		if relayed {
			return nil, leader.CannotStartError(*reason)
		}
		return srv.findEarlierOutputs(*reason)
	}

	recorded := srv.opts.Status.Recorded.Load()
	j := srv.job()
	running := j.Status == coordpb.StatusRunning && !relayed
	switch {
	case running:
		names, err = outputs.AdapterFiles(srv.opts.Out, j.Id)
	case recorded && (!relayed || askedFor[0] == j.Id):
		names, err = outputs.FinalFiles(srv.opts.Out, j.Id, j.Status == coordpb.StatusFinished)
	default:
		return nil, status.Errorf(codes.Unavailable, "replica %s has not written the job's files yet", srv.node.ID())
	}

	switch {
	case err != nil:
		return nil, srv.fileError(err)
	case len(names) == 0 && running:
		return nil, status.Error(codes.Aborted, "the job has saved no trained adapter yet; wait for an evaluation "+
			"with a new best score, or for the job to end")
	case len(names) == 0 && relayed:
		return nil, errNoFiles
	}
	return names, nil
}

// findEarlierOutputs returns the files of a job that had ended before this start failed for the given
// reason. Otherwise, deleting a finished job's data would lock its result in the coordinator's volume.
func (srv *Server) findEarlierOutputs(reason string) ([]string, error) {
	if !srv.node.Replayed() {
		return nil, status.Errorf(codes.Unavailable, "replica %s is replaying its log", srv.node.ID())
	}

	s := srv.node.Status()
	names, err := outputs.FinalFiles(srv.opts.Out, s.JobID, s.Failure == nil)
	if err != nil || !s.Over || len(names) == 0 {
		return nil, leader.CannotStartError(reason)
	}
	return names, nil
}

// relayToHolder answers a call from the first other replica that has the job's files. It does not
// redirect the client, which may reach only one replica, as through a forwarded port.
func (srv *Server) relayToHolder(request proto.Message, stream grpc.ServerStream) error {
	failure := errNoFiles
	ctx := metadata.AppendToOutgoingContext(stream.Context(), ownFilesKey, srv.node.Status().JobID)
	method, _ := grpc.MethodFromServerStream(stream)
	for _, addr := range srv.node.Membership().WorkerAddrs() {
		conn, err := srv.opts.Dial(addr)
		if err != nil {
			return err
		}
		answered, err := forward(ctx, conn, method, request, stream)
		conn.Close()
		if answered || err == nil {
			return err
		}

		if status.Code(err) != codes.NotFound {
			failure = status.Errorf(codes.Aborted, "no available replica has the job's files; try again when "+
				"%s is ready: %s", addr, dial.Reason(err))
		}
	}
	return failure
}

// fileError logs err and returns an error that does not expose its details to the client.
func (srv *Server) fileError(err error) error {
	srv.logger.Warn("failed to read the job's files", "reason", err)

	// Clients retry Unavailable forever. That helps only if a file was just replaced, or the storage recovers.
	code := codes.Aborted
	if errors.Is(err, fs.ErrNotExist) || fault.IsIO(err) {
		code = codes.Unavailable
	}
	return status.Error(code, "cannot read the job's files; see the coordinator's log")
}

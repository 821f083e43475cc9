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
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/net/dial"
)

// Files implements coordpb.JobsServer.
func (srv *Server) Files(m *coordpb.ListFiles, stream grpc.ServerStreamingServer[coordpb.JobFile]) error {
	defer srv.holdExit()()
	j, names, err := srv.findOutputs(stream.Context(), m.Job)
	if err != nil {
		return err
	}
	if len(names) == 0 {
		return srv.relayToHolder(j, &coordpb.ListFiles{Job: j.Id}, stream)
	}

	for _, name := range names {
		file, err := outputs.OpenFile(srv.outputDir(j), name)
		if err != nil {
			return srv.fileError(m.Job, err)
		}

		digest := sha256.New()
		size, err := io.Copy(digest, cancelableReader{file, stream})
		file.Close()
		if err != nil {
			return srv.fileError(m.Job, err)
		}

		if err := stream.Send(&coordpb.JobFile{Path: name, Size: size, Sha256: digest.Sum(nil)}); err != nil {
			return err
		}
	}

	return nil
}

// ReadFile implements coordpb.JobsServer.
func (srv *Server) ReadFile(m *coordpb.ReadJobFile, stream grpc.ServerStreamingServer[coordpb.FileChunk]) error {
	defer srv.holdExit()()
	j, names, err := srv.findOutputs(stream.Context(), m.Job)
	if err != nil {
		return err
	}
	if len(names) == 0 {
		return srv.relayToHolder(j, &coordpb.ReadJobFile{Job: j.Id, Path: m.Path, Offset: m.Offset}, stream)
	}

	file, err := outputs.OpenFile(srv.outputDir(j), m.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return status.Errorf(codes.NotFound, "job %s has no file %.200q", m.Job, m.Path)
	} else if err != nil {
		return srv.fileError(m.Job, err)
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
			return srv.fileError(m.Job, err)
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

// ownFilesKey is the request header with which the leader asks a follower for its own copy of a
// job's files. The leader names the job by its ID, so a follower that lags cannot mistake it.
const ownFilesKey = "dpt-own-files"

func wantsOwnFiles(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, ownFilesKey)) > 0
}

// findOutputs returns a job and the files to download. There are none if the job has ended and this
// replica lacks its outputs.
func (srv *Server) findOutputs(ctx context.Context, ref string) (j *coordpb.Job, names []string, err error) {
	if !wantsOwnFiles(ctx) {
		if err := srv.requireCurrentJobs(ctx); err != nil {
			return nil, nil, err
		}
	}

	settled := srv.outputsComplete(ref)
	j = srv.job(ref)
	active := j.GetStatus() == coordpb.StatusQueued || j.GetStatus() == coordpb.StatusRunning
	switch {
	case j == nil:
		return nil, nil, noSuchJob(ref)
	case active && !wantsOwnFiles(ctx):
		names, err = outputs.AdapterFiles(srv.outputDir(j), j.Id)
	case settled:
		names, err = outputs.FinalFiles(srv.outputDir(j), j.Id, j.Status == coordpb.StatusFinished)
	default:
		return nil, nil, status.Errorf(codes.Unavailable, "replica %s has not written all files of job %s yet",
			srv.node.ID(), j.Name)
	}

	if err != nil {
		return nil, nil, srv.fileError(j.Name, err)
	}
	if active && len(names) == 0 {
		return nil, nil, status.Errorf(codes.Aborted, "job %s is %s and has saved no trained adapter yet; wait for "+
			"an evaluation with a new best score, or for the job to end", j.Name, j.Status)
	}
	return j, names, nil
}

// relayToHolder answers a call from the first other replica that has the job's files. A replica whose
// disk was replaced lacks those of earlier jobs. It does not redirect the client, which may reach
// only one replica, as through a forwarded port.
func (srv *Server) relayToHolder(j *coordpb.Job, request proto.Message, stream grpc.ServerStream) error {
	failure := status.Errorf(codes.NotFound, "the coordinator has no files for job %s (%s), or not its result; they "+
		"were moved, deleted or never written, or dpt_run_files.json no longer lists them", j.Name, j.Status)
	if wantsOwnFiles(stream.Context()) {
		return failure
	}

	ctx := metadata.AppendToOutgoingContext(stream.Context(), ownFilesKey, "true")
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
			failure = status.Errorf(codes.Aborted, "no available replica has the files of job %s; try again when "+
				"%s is ready: %s", j.Name, addr, dial.Reason(err))
		}
	}
	return failure
}

// fileError logs err and returns an error that does not expose its details to the client.
func (srv *Server) fileError(job string, err error) error {
	srv.logger.Warn("failed to read job files", "job", job, "reason", err)
	return status.Errorf(codes.Unavailable, "cannot read the files of job %s; see the coordinator's log", job)
}

func noSuchJob(ref string) error {
	return status.Errorf(codes.NotFound, "no job has the name or id %.200q; dpt status lists them", ref)
}

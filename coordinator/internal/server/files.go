package server

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/outputs"
)

// Files implements coordpb.JobsServer.
func (srv *Server) Files(m *coordpb.ListFiles, stream grpc.ServerStreamingServer[coordpb.JobFile]) error {
	defer srv.holdExit()()
	dir, err := srv.writtenOutputs(stream.Context(), m.Job)
	if err != nil {
		return err
	}

	names, err := outputs.Files(dir)
	if err != nil {
		return srv.fileError(m.Job, err)
	}

	for _, name := range names {
		file, err := outputs.OpenFile(dir, name)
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
	dir, err := srv.writtenOutputs(stream.Context(), m.Job)
	if err != nil {
		return err
	}

	file, err := outputs.OpenFile(dir, m.Path)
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

// writtenOutputs returns the output directory of an ended job, once its files are complete.
func (srv *Server) writtenOutputs(ctx context.Context, ref string) (dir string, err error) {
	if err := srv.requireCurrentJobs(ctx); err != nil {
		return "", err
	}

	settled := srv.outputsComplete(ref)
	j := srv.job(ref)
	switch {
	case j == nil:
		return "", noSuchJob(ref)
	case j.Status == string(fsm.Waiting), j.Status == string(fsm.Running):
		return "", status.Errorf(codes.Aborted, "job %s is %s; wait for it to end",
			j.Name, j.Status)
	case !settled:
		return "", status.Errorf(codes.Unavailable, "replica %s has not written all files of job %s yet",
			srv.node.ID(), j.Name)
	}

	dir = srv.outputDir(j)
	written, err := outputs.IsRecorded(dir, j.Id)
	if err != nil {
		return "", srv.fileError(j.Name, err)
	}
	if !written {
		return "", status.Errorf(codes.NotFound, "replica %s has no files for job %s (%s); they were moved or never "+
			"written, so try another replica", srv.node.ID(), j.Name, j.Status)
	}

	return dir, nil
}

// fileError logs err and returns an error that does not expose its details to the client.
func (srv *Server) fileError(job string, err error) error {
	srv.logger.Warn("failed to read job files", "job", job, "reason", err)
	return status.Errorf(codes.Unavailable, "cannot read the files of job %s; see the coordinator's log", job)
}

func noSuchJob(ref string) error {
	return status.Errorf(codes.NotFound, "no job has the name or id %.200q; dpt status lists them", ref)
}

package modelfiles

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/tiny"
)

const (
	// Streams is how many streams of weights a replica sends at the same time.
	Streams = 4
	// turnTimeout is how long a worker may read nothing before another one gets its turn, too.
	turnTimeout = 10 * time.Second
	// lineInterval is the time between two words to a worker that waits for its turn.
	lineInterval = 5 * time.Second
	// maxSmall bounds the files without weights, in bytes all together: they go in one message.
	maxSmall = coordpb.MaxMessage - 1<<20
)

// Server implements coordpb.ModelsServer.
type Server struct {
	coordpb.UnimplementedModelsServer
	loaded func() *job.Job
	logger *slog.Logger
	line   *line

	turnTimeout time.Duration // turnTimeout, but in tests
}

// NewServer returns a server of the model of the job that loaded returns; nil is none.
func NewServer(loaded func() *job.Job, logger *slog.Logger) *Server {
	return &Server{loaded: loaded, logger: logger, line: newLine(Streams), turnTimeout: turnTimeout}
}

// model is where the files of a model are.
type model struct {
	fs.FS
	dir string // "" is the embedded model
}

// openWeights opens a file for reading from an offset on.
func (m model) openWeights(name string, offset int64) (f io.ReadCloser, err error) {
	if m.dir == "" {
		f, err = m.Open(name)
	} else {
		f, err = fsutil.Open(filepath.Join(m.dir, filepath.FromSlash(name))) // it may be larger than the memory
	}
	if err != nil {
		return nil, err
	}
	if _, err := f.(io.Seeker).Seek(offset, io.SeekStart); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// find returns the model with a digest.
func (s *Server) find(digest []byte) (m model, err error) {
	want, err := ids.DigestOf(digest)
	if err != nil {
		return m, status.Errorf(codes.InvalidArgument, "model: %v", err)
	}
	j := s.loaded()
	if j == nil || j.ModelDigest != want {
		return m, status.Errorf(codes.NotFound, "this coordinator has no job with model %s now", want.Short())
	}
	if j.ModelPath == "" {
		return model{FS: tiny.FS()}, nil
	}
	return model{fsutil.DirFS(j.ModelPath), j.ModelPath}, nil
}

// Describe implements coordpb.ModelsServer.
func (s *Server) Describe(_ context.Context, m *coordpb.DescribeModel) (*coordpb.ModelFiles, error) {
	from, err := s.find(m.Digest)
	if err != nil {
		return nil, err
	}
	files, err := describe(from)
	if err != nil {
		s.logger.Error("the model cannot be given to workers", "reason", err)
		return nil, status.Errorf(codes.Unavailable, "the coordinator cannot read the model: %s", redact.Message(err))
	}
	return files, nil
}

// describe lists the files of a model and of its tokenizer.
func describe(dir fs.FS) (*coordpb.ModelFiles, error) {
	weights, others, err := checkpoint.ModelFiles(dir)
	if err != nil {
		return nil, err
	}
	list := &coordpb.ModelFiles{}
	total := int64(0)
	for _, name := range append(others, tokenizer.Files()...) {
		content, err := fs.ReadFile(dir, name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil, err
		}
		size := int64(len(content))
		if total += size; total > maxSmall {
			return nil, fmt.Errorf("%s and the files before it have %d bytes, want at most %d", name, total, maxSmall)
		}
		list.Files = append(list.Files, &coordpb.ModelFile{Name: name, Size: size, Content: content})
	}
	for _, name := range weights {
		info, err := fs.Stat(dir, name)
		if err != nil {
			return nil, err
		}
		list.Files = append(list.Files, &coordpb.ModelFile{Name: name, Size: info.Size()})
	}
	return list, nil
}

// Fetch implements coordpb.ModelsServer.
func (s *Server) Fetch(m *coordpb.FetchModel, stream grpc.ServerStreamingServer[coordpb.ModelChunk]) error {
	from, err := s.find(m.Digest)
	if err != nil {
		return err
	}
	if m.Offset < 0 {
		return status.Errorf(codes.InvalidArgument, "weights from byte %d, want at least 0", m.Offset)
	}
	weights, _, err := checkpoint.ModelFiles(from)
	if err == nil && !slices.Contains(weights, m.Name) {
		return status.Errorf(codes.NotFound, "the model has no weights in %.*q, want one of %q",
			coordpb.MaxNameLength, m.Name, weights)
	}
	var f io.ReadCloser
	if err == nil {
		f, err = from.openWeights(m.Name, m.Offset)
	}
	if err != nil {
		s.logger.Error("weights not sent", "reason", err)
		return status.Errorf(codes.Unavailable, "the coordinator cannot read the model: %s", redact.Message(err))
	}
	defer f.Close()

	// Wait for a turn, and tell the worker so.
	turn, leave := s.line.enter()
	defer leave()
	word := time.NewTicker(lineInterval)
	defer word.Stop()
	for waiting := true; waiting; {
		select {
		case <-turn:
			waiting = false
			continue
		default:
		}
		if err := stream.Send(&coordpb.ModelChunk{Ahead: s.line.ahead(turn)}); err != nil {
			return err
		}
		select {
		case <-turn:
			waiting = false
		case <-word.C:
		case <-stream.Context().Done():
			return context.Cause(stream.Context())
		}
	}
	idle := time.AfterFunc(s.turnTimeout, leave)
	defer idle.Stop()
	return s.send(f, stream, func() { idle.Reset(s.turnTimeout) })
}

// send sends a file to its end, and calls sent after each piece.
func (s *Server) send(f io.Reader, stream grpc.ServerStreamingServer[coordpb.ModelChunk], sent func()) error {
	piece := make([]byte, coordpb.ChunkSize)
	for {
		n, err := io.ReadFull(f, piece)
		if n > 0 {
			if err := stream.Send(&coordpb.ModelChunk{Data: piece[:n]}); err != nil {
				return err
			}
			sent()
		}
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return nil
		} else if err != nil {
			s.logger.Error("weights not sent", "reason", err)
			return status.Errorf(codes.Unavailable, "the coordinator cannot read the model: %s", redact.Message(err))
		}
	}
}

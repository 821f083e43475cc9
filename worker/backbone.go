package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/internal/download"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/tiny"
)

// Where the backbone comes from: a path on this machine, or the coordinator.

// errNoModel is in the chain of errors of a model that was not fetched because the coordinator, or
// the way to it, failed.
var errNoModel = errors.New("the model did not come through")

const (
	// fetchAttempts is how often in a row a transfer may bring nothing before the worker looks for
	// a coordinator anew.
	fetchAttempts = 3
	// fetchWord is the time between two log lines of a transfer.
	fetchWord = 10 * time.Second
	// maxModelFiles bounds the files of a model.
	maxModelFiles = 10_000
)

// loadBackbone makes the job's backbone available, whose path the coordinator names. One of
// Config.Model counts whatever its digest: Ready tells the coordinator, which refuses it if it is
// not the job's. The error is an errNoModel if the coordinator, or the way to it, failed.
func (s *session) loadBackbone(ctx context.Context, name string, want ids.Digest) error {
	if s.Model != "" {
		if s.backbone != nil {
			return nil
		}
		return s.openBackbone(s.Model)
	}
	if s.backbone != nil && s.backbone.Digest() == want {
		return nil
	}
	if err := s.closeBackbone(); err != nil {
		return err
	}

	// The coordinator's path, if this machine has the same there.
	err := s.openBackbone(name)
	switch {
	case err == nil && s.backbone.Digest() == want:
		return nil
	case s.Cache == nil && errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w (that is the coordinator's path; --model gives the path on this machine)", err)
	case s.Cache == nil:
		return err // nil for another model, which the coordinator refuses
	case err == nil:
		s.Logger.Info("the model here is not the job's", "model", tiny.NameOf(name),
			"digest", ids.Digest(s.backbone.Digest()).Short(), "want", want.Short())
		if err := s.closeBackbone(); err != nil {
			return err
		}
	case !errors.Is(err, fs.ErrNotExist):
		s.Logger.Info("the model at the coordinator's path is of no use here", "reason", err)
	}

	return s.readAhead(ctx, func(ctx context.Context) error { return s.loadCopy(ctx, want) })
}

// loadCopy loads the backbone from the cache, which gets it from the coordinator. What is in the
// cache may have been damaged since it came: then it comes again.
func (s *session) loadCopy(ctx context.Context, want ids.Digest) error {
	for try := 1; ; try++ {
		entry, err := s.Cache.Open(ctx, want.String(), func(dir string, makeRoom func(int64) error) error {
			return s.fetchModel(ctx, want, dir, makeRoom)
		})
		if errors.Is(err, errNoModel) {
			return err
		} else if err != nil {
			return fmt.Errorf("%w (--cache and --cache-size say where a worker keeps models, and how many bytes)", err)
		}
		err = s.openBackbone(entry.Dir)
		if err == nil && s.backbone.Digest() == want {
			s.copy = entry
			return nil
		}
		if err == nil {
			err = fmt.Errorf("the model in %s has digest %s, want %s",
				entry.Dir, ids.Digest(s.backbone.Digest()).Short(), want.Short())
		}
		if err := errors.Join(s.closeBackbone(), entry.Discard()); err != nil {
			return err
		}
		if try == 2 {
			return fmt.Errorf("%w: the coordinator's files are not those that its job began with", err)
		}
		s.Logger.Warn("a copy of the model is damaged: fetching it again", "reason", err)
	}
}

// openBackbone loads the backbone at a path.
func (w *worker) openBackbone(path string) error {
	began := time.Now()
	b, err := w.open(path)
	if err != nil {
		return err
	}
	w.backbone, w.backbonePath = b, path
	w.Logger.Info("backbone loaded", "model", tiny.NameOf(path), "engine", b.EngineName(),
		"d_model", b.Dim(), "digest", ids.Digest(b.Digest()).Short(),
		"seconds", time.Since(began).Round(time.Millisecond).Seconds())
	return nil
}

// closeBackbone gives up the backbone, if there is one, and the copy that it came from.
func (w *worker) closeBackbone() (err error) {
	if w.backbone != nil {
		err = w.backbone.Close()
		w.backbone = nil
	}
	if w.copy != nil {
		err = errors.Join(err, w.copy.Close())
		w.copy = nil
	}
	return err
}

// fetchModel brings the files of a model from the coordinator into a directory, but for those that
// are there.
func (s *session) fetchModel(ctx context.Context, want ids.Digest, dir string, makeRoom func(int64) error) error {
	list, err := s.models.Describe(ctx, &coordpb.DescribeModel{Digest: want[:]})
	if status.Code(err) == codes.Unimplemented {
		return fmt.Errorf("coordinator %s is of an older version, which gives no models to workers: "+
			"--model gives the path on this machine", s.addr)
	} else if err != nil {
		return fmt.Errorf("%w: %w", errNoModel, plainError(err))
	}
	total := int64(0)
	for _, f := range list.Files {
		if total += f.Size; f.Size < 0 || total < 0 || !filepath.IsLocal(f.Name) || len(list.Files) > maxModelFiles {
			return fmt.Errorf("coordinator %s: file %.*q of %d bytes among %d of a model, "+
				"want at most %d with names in its directory",
				s.addr, coordpb.MaxNameLength, f.Name, f.Size, len(list.Files), maxModelFiles)
		}
	}
	if err := makeRoom(total); err != nil {
		return err
	}
	s.Logger.Info("fetching the model from the coordinator", "bytes", total, "into", s.Cache.Dir)
	began := time.Now()
	for _, f := range list.Files {
		path := filepath.Join(dir, filepath.FromSlash(f.Name))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if int64(len(f.Content)) == f.Size {
			if err := os.WriteFile(path, f.Content, 0o644); err != nil {
				return err
			}
			continue
		}
		if err := s.fetchWeights(ctx, want, f, path); err != nil {
			return err
		}
	}
	s.Logger.Info("the model is here", "seconds", time.Since(began).Round(time.Millisecond).Seconds())
	return nil
}

// fetchWeights brings a file of weights to a path. The backbone's digest tells later whether it has
// the right bytes.
func (s *session) fetchWeights(ctx context.Context, model ids.Digest, f *coordpb.ModelFile, path string) error {
	word := time.Now()
	source := func(ctx context.Context, offset int64) (io.ReadCloser, error) {
		ctx, cancel := context.WithCancel(ctx)
		stream, err := s.models.Fetch(ctx, &coordpb.FetchModel{Digest: model[:], Name: f.Name, Offset: offset})
		if err != nil {
			cancel()
			return nil, fmt.Errorf("%w: %w", errNoModel, plainError(err))
		}
		return &weightsReader{session: s, stream: stream, cancel: cancel}, nil
	}
	return download.Fetch(ctx, path, download.File{Size: f.Size}, source, download.Options{
		Attempts: fetchAttempts,
		Logger:   s.Logger,
		Volatile: true,
		Progress: func(there int64) {
			if time.Since(word) >= fetchWord {
				word = time.Now()
				s.Logger.Info("fetching the model", "file", f.Name, "there", format.Bytes(there),
					"of", format.Bytes(f.Size))
			}
		},
	})
}

// weightsReader reads the bytes of a stream of weights.
type weightsReader struct {
	session *session
	stream  grpc.ServerStreamingClient[coordpb.ModelChunk]
	cancel  context.CancelFunc
	rest    []byte // of the last piece: what is not read yet
	ahead   int32  // as last logged
}

// Read implements io.Reader. It reads nothing when the coordinator says that this worker waits.
func (r *weightsReader) Read(b []byte) (int, error) {
	if len(r.rest) == 0 {
		m, err := r.stream.Recv()
		if err == io.EOF {
			return 0, err
		} else if status.Code(err) == codes.NotFound { // the job is over, or another coordinator leads
			return 0, &download.PermanentError{Err: fmt.Errorf("%w: %w", errNoModel, plainError(err))}
		} else if err != nil {
			return 0, fmt.Errorf("%w: %w", errNoModel, plainError(err))
		}
		if len(m.Data) > coordpb.MaxChunkSize {
			return 0, fmt.Errorf("%w: a piece of %d bytes, want at most %d",
				errNoModel, len(m.Data), coordpb.MaxChunkSize)
		}
		if m.Ahead != r.ahead && m.Ahead > 0 {
			r.session.Logger.Info("waiting for the model: other workers fetch it first", "ahead", m.Ahead)
		}
		r.rest, r.ahead = m.Data, m.Ahead
	}
	n := copy(b, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// Close implements io.Closer.
func (r *weightsReader) Close() error {
	r.cancel()
	return nil
}

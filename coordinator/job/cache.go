package job

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/injected"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/model/hub"
)

// loadTimeout limits how long a job may load, because reads from unavailable storage can block
// forever.
const loadTimeout = 30 * time.Minute

// UnavailableError reports that a job's files or the hub cannot be reached. A retry may succeed.
type UnavailableError struct{ error }

func (e UnavailableError) Unwrap() error { return e.error }

// IsUnavailable reports whether err wraps an [UnavailableError].
func IsUnavailable(err error) bool {
	_, ok := errors.AsType[UnavailableError](err)
	return ok
}

// IsEnvironmental reports whether err comes from a missing file or a failed system call.
func IsEnvironmental(err error) bool {
	return errors.As(err, new(syscall.Errno)) || errors.Is(err, fs.ErrNotExist) || errors.Is(err, fsutil.ErrIncomplete)
}

// RetryDelay returns how long to wait after a job was unavailable n times in a row.
func RetryDelay(n int) time.Duration { return time.Second << min(n-1, 5) }

// Cache loads jobs and keeps the most recent one, which the leader and the recorder share. It is
// safe for concurrent use; concurrent loads of the same job are deduplicated.
type Cache struct {
	Logger *slog.Logger
	// CrashLog is the path of a file that records the jobs being loaded, so that a restarted
	// process can detect a job that crashed it. An empty path disables the detection.
	CrashLog string
	// FindModel resolves a job's model name to a directory. If it is nil, the name is used as a
	// path. ctx is canceled when no caller is waiting for the job.
	FindModel func(ctx context.Context, model string) (dir string, err error)
	// FindData resolves a job's data setting to a directory. If it is nil, the setting is used as a
	// path.
	FindData func(data string) (dir string)
	// Roots confines the files of jobs; see [Settings.CheckRoots].
	Roots []string
	// TrialLoad, if not nil, returns an error if loading the settings would crash this process.
	TrialLoad func(context.Context, Settings) error
	// CommittedSpec, if not nil, returns the spec with which a job has started, or nil. Such a job
	// keeps its model revision, and is unavailable while its files are invalid or differ.
	CommittedSpec func(id string) []byte

	mu    sync.Mutex
	id    string // id identifies the cached job.
	job   *Job
	loads map[string]*load // loads holds the loads in progress by job ID.
}

// load is a load in progress.
type load struct {
	waiting int           // waiting counts the callers. It is guarded by Cache.mu.
	abandon func()        // abandon cancels the load.
	done    chan struct{} // done is closed after job or err is set.
	job     *Job
	err     error
}

// Loaded returns the cached job, or nil.
func (c *Cache) Loaded() *Job {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.job
}

// Load returns the job for an encoded request (see Settings.Request), loading it if necessary. If
// ctx is canceled, Load returns immediately, but the loading goroutine may continue because file
// reads cannot be interrupted.
//
// Until the caller calls Survived, a crash of the process is attributed to the job.
func (c *Cache) Load(ctx context.Context, id, name string, request []byte) (*Job, error) {
	var spec []byte
	if c.CommittedSpec != nil {
		spec = c.CommittedSpec(id)
	}
	j, err := c.loadShared(ctx, id, name, request, spec)
	if IsEnvironmental(err) {
		return nil, UnavailableError{err}
	}
	if err != nil || spec == nil || injected.Enabled(injected.SkipFileComparison) {
		return j, err
	}
	if err = CheckResume(spec, j.Spec); err == nil {
		return j, nil
	}
	c.Survived(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.job == j {
		c.id, c.job = "", nil // The next attempt reads the files again.
	}
	return nil, UnavailableError{fmt.Errorf("job %s: %w", name, err)}
}

// loadShared returns the cached job, or waits for a new or concurrent load.
func (c *Cache) loadShared(ctx context.Context, id, name string, request, spec []byte) (*Job, error) {
	c.mu.Lock()
	if c.id == id {
		defer c.mu.Unlock()
		return c.job, nil
	}
	l := c.loads[id]
	if l == nil {
		if err := c.noteStart(id); err != nil {
			c.mu.Unlock()
			return nil, fmt.Errorf("job %s: %w", name, err)
		}
		life, abandon := context.WithCancel(context.WithoutCancel(ctx))
		l = &load{done: make(chan struct{}), abandon: abandon}
		if c.loads == nil {
			c.loads = map[string]*load{}
		}
		c.loads[id] = l
		go c.run(life, l, id, request, spec)
	}
	l.waiting++
	c.mu.Unlock()

	timeout := time.NewTimer(loadTimeout)
	defer timeout.Stop()
	var err error
	select {
	case <-l.done:
		if err = l.err; err == nil {
			return l.job, nil
		}
		if spec != nil {
			err = UnavailableError{err} // The files were valid when the job started.
		}
	case <-timeout.C:
		err = fmt.Errorf("reading its files timed out after %v; check that their storage is available", loadTimeout)
		err = UnavailableError{err}
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	c.mu.Lock()
	l.waiting--
	if l.waiting == 0 && c.loads[id] == l {
		delete(c.loads, id) // The result is discarded.
		l.abandon()
	}
	c.mu.Unlock()
	c.Survived(id)
	return nil, fmt.Errorf("job %s: %w", name, err)
}

// run loads a job and caches it unless the load was abandoned.
func (c *Cache) run(ctx context.Context, l *load, id string, request, spec []byte) {
	defer l.abandon()
	l.job, l.err = c.read(ctx, request, spec)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.loads[id] == l {
		delete(c.loads, id)
		if l.err == nil {
			l.job.ID = id
			c.id, c.job = id, l.job
		}
	}
	close(l.done)
}

// read loads the job for a request. A panic in a parser fails the job instead of the process.
func (c *Cache) read(ctx context.Context, request, spec []byte) (j *Job, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = redact.Contents("one of its files", fmt.Errorf("its files cannot be read: %v", p))
			c.Logger.Error("panic while loading a job", "reason", p, "stack", string(debug.Stack()))
		}
	}()
	s, err := ParseRequest(request)
	if err != nil {
		return nil, err
	}
	if err := s.CheckRoots(c.Roots); err != nil {
		return nil, err
	}
	isHubModel := hub.IsName(s.Model)
	if c.FindModel != nil {
		if s.Model, err = c.FindModel(ctx, PinModel(s.Model, spec)); err != nil {
			if _, refused := errors.AsType[*hub.RefusedError](err); refused {
				return nil, err
			}
			return nil, UnavailableError{err}
		}
	}
	roots := c.Roots
	if _, cached := hub.Origin(s.Model); cached && isHubModel && roots != nil {
		// The files of a snapshot are links to the blobs of its repository.
		roots = append(slices.Clip(roots), filepath.Dir(filepath.Dir(s.Model)))
	}
	if hub.IsDataURL(s.Data) {
		if s.Data, err = hub.LocateData(ctx, s.Data, s.TaskNames(), c.Logger, nil); err != nil {
			if _, refused := errors.AsType[*hub.RefusedError](err); refused {
				return nil, err
			}
			return nil, UnavailableError{err}
		}
		if roots != nil {
			roots = append(slices.Clip(roots), s.Data)
		}
	} else if c.FindData != nil {
		s.Data = c.FindData(s.Data)
	}
	if c.TrialLoad != nil {
		if err := c.TrialLoad(ctx, s); err != nil {
			return nil, err
		}
	}
	// The job passed CheckFiles when it was submitted, so a failure means that files have vanished.
	missing := s.CheckFiles(roots) != nil
	if j, err = loadIn(roots, s, c.Logger); err != nil && missing {
		return nil, UnavailableError{err}
	}
	return j, err
}

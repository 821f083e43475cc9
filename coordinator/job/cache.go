package job

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/dptune/dpt/internal/awake"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/injected"
	"github.com/dptune/dpt/internal/panics"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/internal/stage"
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
	// FindModel resolves a job's model name to a directory. If it is nil, the name is used as a
	// path. With Roots, it is called only for names on the hub. ctx is canceled when no caller is
	// waiting for the job.
	FindModel func(ctx context.Context, model string) (dir string, err error)
	// FindData resolves a job's data setting to a directory. If it is nil, the setting is used as a
	// path.
	FindData func(data string) (dir string)
	// Roots confines the files of jobs; see [Settings.CheckRoots].
	Roots []string
	// StartProcess, if not nil, starts a process that calls [Serve] on the other end of the result,
	// whose Close must kill it. Each job is then loaded in such a process instead of in this one.
	StartProcess func() (io.ReadWriteCloser, error)
	// OnStage, if not nil, receives the progress of each load.
	OnStage func(stage string)
	// CommittedSpec, if not nil, returns the spec with which a job has started, or nil. Such a job
	// keeps its model revision, and is unavailable while its files are invalid or differ.
	CommittedSpec func(id string) []byte
	// Trained, if not nil, describes a job that has committed a step, and returns nil for any other.
	Trained func(id string) *Trained

	mu     sync.Mutex
	latest *load            // latest is the cached job, or nil.
	loads  map[string]*load // loads holds the loads in progress by job ID.
	// inspecting allows one inspection at a time, because each may start a process.
	inspecting chan struct{}
}

// load is a job that is being loaded or used.
type load struct {
	users int           // users counts the callers whose context is alive. It is guarded by Cache.mu.
	end   func()        // end cancels the loading and kills the job's process.
	done  chan struct{} // done is closed after job or err is set.
	job   *Handle
	err   error
}

// Loaded returns the cached job, or nil.
func (c *Cache) Loaded() *Handle {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == nil {
		return nil
	}
	return c.latest.job
}

// Load returns the job for an encoded request (see Settings.Request), loading it if necessary. The
// handle is valid until ctx is canceled; the job's process ends when that is true for all callers.
//
// If ctx is canceled earlier, Load returns immediately. Without a process, the loading goroutine
// may continue because file reads cannot be interrupted.
func (c *Cache) Load(ctx context.Context, id, name string, request []byte) (_ *Handle, err error) {
	var spec []byte
	if c.CommittedSpec != nil {
		spec = c.CommittedSpec(id)
	}
	l := c.acquire(ctx, id, request, spec)
	timeout, stop := awake.After(loadTimeout)
	defer stop()

	select {
	case <-l.done:
		err = l.err
		if err == nil && spec != nil && !injected.Enabled(injected.SkipFileComparison) {
			err = CheckResume(spec, l.job.Spec)
			if err != nil {
				c.evict(l) // The next attempt reads the files again.
			}
		}

		if err == nil {
			context.AfterFunc(ctx, func() { c.release(id, l) })
			return l.job, nil
		}
		if spec != nil || IsEnvironmental(err) {
			err = UnavailableError{err} // If the job has started, its files were valid then.
		}
	case <-timeout:
		err = fmt.Errorf("reading its files timed out after %v; check that their storage is available", loadTimeout)
		err = UnavailableError{err}
	case <-ctx.Done():
		err = context.Cause(ctx)
	}

	c.release(id, l)
	return nil, fmt.Errorf("job %s: %w", name, err)
}

// Inspect describes files for a client that cannot read them; see the function [Inspect]. It parses
// them in a process of their own if jobs have one.
func (c *Cache) Inspect(ctx context.Context, files Files) (Description, error) {
	turn := c.inspectionTurn()
	select {
	case turn <- struct{}{}:
		defer func() { <-turn }()
	case <-ctx.Done():
		return Description{}, context.Cause(ctx)
	}

	paths := Settings{Model: files.Model}
	paths.Init = files.Adapter
	if files.Data != nil {
		paths.Data = files.Data.Path
	}
	if err := paths.CheckRoots(c.Roots); err != nil {
		return Description{}, err
	}

	if c.StartProcess == nil {
		return Inspect(ctx, c.Roots, files, c.Logger)
	}
	return inspectInProcess(ctx, c.StartProcess, InspectCall{Files: files, Roots: c.Roots}, c.Logger)
}

// inspectionTurn returns c.inspecting, which it creates on first use.
func (c *Cache) inspectionTurn() chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.inspecting == nil {
		c.inspecting = make(chan struct{}, 1)
	}
	return c.inspecting
}

// acquire adds a user to the cached job, or to a concurrent or new load.
func (c *Cache) acquire(ctx context.Context, id string, request, spec []byte) *load {
	c.mu.Lock()
	defer c.mu.Unlock()

	l := c.loads[id]
	if c.latest != nil && c.latest.job.ID == id {
		l = c.latest
	} else if l == nil {
		life, end := context.WithCancel(context.WithoutCancel(ctx))
		l = &load{done: make(chan struct{}), end: end}
		if c.loads == nil {
			c.loads = map[string]*load{}
		}
		c.loads[id] = l
		go c.run(life, l, id, request, spec)
	}

	l.users++
	return l
}

// release removes a user. After the last one, it abandons the load or ends the job's process.
func (c *Cache) release(id string, l *load) {
	c.mu.Lock()
	defer c.mu.Unlock()

	l.users--
	if l.users > 0 {
		return
	}
	if c.loads[id] == l {
		delete(c.loads, id) // The result is discarded.
	}
	if c.latest == l && c.StartProcess != nil {
		c.latest = nil
	}
	l.end()
}

func (c *Cache) evict(l *load) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == l {
		c.latest = nil
	}
}

// run loads a job and caches it unless the load was abandoned.
func (c *Cache) run(life context.Context, l *load, id string, request, spec []byte) {
	if c.OnStage != nil {
		life = stage.With(life, c.OnStage)
	}
	var trained *Trained
	if c.Trained != nil {
		trained = c.Trained(id)
	}
	l.job, l.err = c.read(life, request, spec, trained)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.loads[id] == l {
		delete(c.loads, id)
		if l.err == nil {
			c.latest = l
			l.job.ID = id
		}
	}
	close(l.done)
}

// read loads the job for a request. Its process lives until ctx is canceled.
func (c *Cache) read(ctx context.Context, request, spec []byte, trained *Trained) (*Handle, error) {
	s, err := ParseRequest(request)
	if err != nil {
		return nil, err
	}
	needed := s
	if trained != nil {
		needed.Init = ""
	}
	if err := needed.CheckRoots(c.Roots); err != nil {
		return nil, err
	}

	stage.Report(ctx, "finding the model and the data")
	isHubModel := hub.IsName(s.Model)
	s.Model, err = c.findModel(ctx, PinModel(s.Model, spec), isHubModel)
	if err != nil {
		if _, refused := errors.AsType[*hub.RefusedError](err); refused {
			return nil, err
		}
		return nil, UnavailableError{err}
	}

	roots := c.Roots
	if _, cached := hub.Origin(s.Model); cached && isHubModel && roots != nil {
		// The files of a snapshot are links to the blobs of its repository.
		repository := filepath.Dir(filepath.Dir(s.Model))
		roots = append(slices.Clip(roots), repository)
	}

	if hub.IsDataURL(s.Data) {
		s.Data, err = hub.LocateData(ctx, s.Data, s.TaskNames(), c.Logger, nil)
		if err != nil {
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

	stage.Report(ctx, "reading the model and the data")
	if c.StartProcess != nil {
		return startProcess(ctx, c.StartProcess, LoadCall{mustMarshal(s), roots, spec != nil, trained}, c.Logger)
	}

	j, err := loadFiles(roots, s, spec != nil, trained, c.Logger)
	if err != nil {
		return nil, err
	}
	return j.Handle(), nil
}

// findModel returns the directory of a job's model. It runs in the coordinator, which a panic in
// the parser of a hub model's config must not stop.
func (c *Cache) findModel(ctx context.Context, model string, isHubModel bool) (dir string, err error) {
	switch {
	case c.FindModel == nil:
		return model, nil
	case c.Roots != nil && !isHubModel: // FindModel is not confined to the roots.
		return hub.InCache(c.Roots, model)
	}

	err = panics.Catch(func() (err error) {
		dir, err = c.FindModel(ctx, model)
		return err
	})
	return dir, err
}

// loadFiles loads a submitted job. A panic in a parser fails the job instead of the process.
func loadFiles(
	roots fsutil.Roots, s Settings, started bool, trained *Trained, logger *slog.Logger,
) (j *Job, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = redact.Contents("one of its files", fmt.Errorf("its files cannot be read: %v", p))
			logger.Error("panic while loading a job", "reason", p, "stack", string(debug.Stack()))
		}
	}()

	// The job passed CheckFiles when it was submitted, so a failure means that files have vanished.
	missing := s.CheckFiles(roots) != nil
	j, err = loadIn(roots, s, started, trained, logger)
	if err != nil && missing {
		return nil, UnavailableError{err}
	}

	return j, err
}

package job

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/dptune/dpt/internal/redact"
)

// loadTimeout bounds the loading of a job: storage that has gone away keeps its readers waiting.
const loadTimeout = 30 * time.Minute

// Cache loads the queue's jobs. The leader and the recorder ask for the same job: it is loaded
// once, and stays until another one is. The methods may be called from any goroutine; one that
// comes while the same job is being loaded waits for it.
type Cache struct {
	Logger *slog.Logger
	// Notes is a file about the jobs that are being loaded, from which the next process learns
	// which of them have ended this one. "" keeps none.
	Notes string
	// FindModel returns the directory of a model that a job names; nil takes the name for the
	// directory. Its context ends when nobody waits for the job any more.
	FindModel func(ctx context.Context, model string) (dir string, err error)
	// FindData returns the directory of a job's data; nil takes the setting as it is.
	FindData func(data string) (dir string)

	mu    sync.Mutex
	id    string // of job; "" before the first
	job   *Job
	loads map[string]*load // under way, by id
}

// load is the loading of a job.
type load struct {
	waiting int           // who wants it; under Cache.mu
	abandon func()        // called when nobody does
	done    chan struct{} // closed when job or err is set
	job     *Job
	err     error
}

// Loaded returns the job that was loaded last; nil if none was.
func (c *Cache) Loaded() *Job {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.job
}

// Load returns the job of an id, a name and a request (see Settings.Request), from the cache or
// from its files. When ctx ends, it returns ctx's error, and leaves the goroutine behind that reads
// the files: a read cannot be interrupted.
//
// Until the caller calls Survived, the end of this process is held against the job.
func (c *Cache) Load(ctx context.Context, id, name string, request []byte) (*Job, error) {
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
		go c.run(life, l, id, request)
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
	case <-timeout.C:
		err = fmt.Errorf("its files are not read after %v: is their storage there?", loadTimeout)
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	c.mu.Lock()
	l.waiting--
	if l.waiting == 0 && c.loads[id] == l {
		delete(c.loads, id) // what comes of it is not wanted any more
		l.abandon()
	}
	c.mu.Unlock()
	c.Survived(id)
	return nil, fmt.Errorf("job %s: %w", name, err)
}

// run loads a job from its files, and keeps it if it is still wanted.
func (c *Cache) run(ctx context.Context, l *load, id string, request []byte) {
	defer l.abandon()
	l.job, l.err = c.read(ctx, request)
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

// read loads what a request asks for. Files that make it panic end the job, not the process.
func (c *Cache) read(ctx context.Context, request []byte) (j *Job, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = redact.Contents("one of its files", fmt.Errorf("its files cannot be read: %v", p))
			c.Logger.Error("loading a job panics", "reason", p, "stack", string(debug.Stack()))
		}
	}()
	s, err := ParseRequest(request)
	if err != nil {
		return nil, err
	}
	if c.FindModel != nil {
		if s.Model, err = c.FindModel(ctx, s.Model); err != nil {
			return nil, err
		}
	}
	if c.FindData != nil {
		s.Data = c.FindData(s.Data)
	}
	return Load(s, c.Logger)
}

package job

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/rpc"
	"syscall"

	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/numeric"
	"github.com/dptune/dpt/internal/redact"
)

// Serve runs the process of one job: it answers a [Cache] on conn until that is closed. memory is
// the number of bytes that the process may use. The coordinator is sent at most a quarter of that
// at a time.
func Serve(conn io.ReadWriteCloser, memory int64) {
	const bytesPerToken = 4
	maxTokens := min(memory/4/bytesPerToken, 1<<28)

	server := rpc.NewServer()
	if err := server.Register(&Service{maxTokens: int(maxTokens)}); err != nil {
		panic(err) // Service has a valid method.
	}
	server.ServeConn(conn)
}

// LoadCall asks a process to load a job. It is exported only for package net/rpc.
type LoadCall struct {
	Settings []byte // Settings is JSON, in which all names have been resolved to paths.
	Roots    fsutil.Roots
	Started  bool     // Started skips the checks and the advice that precede a job's start.
	Trained  *Trained // Trained may be nil.
}

// InspectCall asks a process to run [Inspect]. It is exported only for package net/rpc.
type InspectCall struct {
	Files Files
	Roots fsutil.Roots
}

// Do answers a call from another process. The first call must be the only Load or Inspect.
func (s *Service) Do(c *Call, r *Reply) error {
	logger := slog.New(recordingHandler{records: &r.Logs})
	var err error
	switch {
	case c.Load != nil:
		err = s.load(c.Load, r, logger)
	case c.Inspect != nil:
		r.Description = new(Description)
		// The process is killed if the caller gives up.
		*r.Description, err = Inspect(context.Background(), c.Inspect.Roots, c.Inspect.Files, logger)
	default:
		err = s.do(c, r)
	}

	if err != nil {
		r.Failure = &Failure{Text: err.Error(), Public: redact.Message(err), Environmental: IsEnvironmental(err)}
		r.Failure.Unavailable = IsUnavailable(err)
		_, r.Failure.Numeric = errors.AsType[*numeric.Error](err)
		r.Failure.Errno, _ = errors.AsType[syscall.Errno](err)
	}
	return nil
}

func (s *Service) load(c *LoadCall, r *Reply, logger *slog.Logger) (err error) {
	var settings Settings
	if err := settings.UnmarshalJSON(c.Settings); err != nil {
		return err
	}
	s.job, err = loadFiles(c.Roots, settings, c.Started, c.Trained, logger)
	if err != nil {
		return err
	}

	r.Info = &s.job.Info
	return nil
}

// Failure is an error from a job's process, with the properties by which callers classify errors.
type Failure struct {
	Text, Public               string // Public is Text without the contents of files.
	Environmental, Unavailable bool
	Numeric                    bool
	Errno                      syscall.Errno
}

func (f *Failure) Error() string { return f.Text }

// Redacted implements [redact.Redacted].
func (f *Failure) Redacted() string { return f.Public }

// Unwrap returns errors of the same classes as the original.
func (f *Failure) Unwrap() (list []error) {
	if f.Errno != 0 {
		list = append(list, f.Errno)
	} else if f.Environmental {
		list = append(list, fs.ErrNotExist)
	}
	if f.Unavailable {
		list = append(list, UnavailableError{errors.New(f.Text)})
	}
	if f.Numeric {
		list = append(list, numeric.Errorf("%s", f.Text))
	}
	return list
}

// process is the client of a job's process. If that ends, the next call starts another one and
// loads the job again, so only a request that ends two processes in a row fails.
type process struct {
	start func() (io.ReadWriteCloser, error)
	load  LoadCall
	life  context.Context // The process is killed when life ends.
	spec  Spec            // spec is the result of the first load.

	starting chan struct{} // starting is a lock that guards conn.
	conn     *connection   // conn is nil after a crash.
}

// connection is one run of a process.
type connection struct {
	*rpc.Client
	// kill ends the process, and returns the reason if it had ended by itself.
	kill func() error
}

// errCrashed reports that a job's process ended during a request.
var errCrashed = errors.New("the job's process")

// startProcess loads a job in a new process, which lives until life ends.
func startProcess(
	life context.Context, start func() (io.ReadWriteCloser, error), load LoadCall, logger *slog.Logger,
) (*Handle, error) {
	p := &process{start: start, load: load, life: life, starting: make(chan struct{}, 1)}
	conn, reply, err := p.connect(life)
	for _, record := range reply.Logs {
		record.Log(life, logger)
	}

	if err != nil {
		return nil, err
	}

	p.conn = conn
	p.spec = reply.Info.Spec
	p.load.Started = true
	return &Handle{Info: reply.Info, server: p}, nil
}

// inspectInProcess runs [Inspect] in a new process.
func inspectInProcess(
	ctx context.Context, start func() (io.ReadWriteCloser, error), call InspectCall, logger *slog.Logger,
) (Description, error) {
	pipe, err := start()
	if err != nil {
		return Description{}, UnavailableError{fmt.Errorf("start the job's process: %w", err)}
	}
	conn := &connection{rpc.NewClient(pipe), pipe.Close}
	defer conn.Close()

	reply, err := conn.call(ctx, &Call{Inspect: &call})
	if err != nil {
		return Description{}, err
	}
	for _, record := range reply.Logs {
		record.Log(ctx, logger)
	}
	return *reply.Description, nil
}

// connect starts a process and loads the job. The reply is never nil.
func (p *process) connect(ctx context.Context) (*connection, *Reply, error) {
	pipe, err := p.start()
	if err != nil {
		return nil, new(Reply), UnavailableError{fmt.Errorf("start the job's process: %w", err)}
	}
	conn := &connection{rpc.NewClient(pipe), pipe.Close}
	context.AfterFunc(p.life, func() { _ = conn.Close() })
	reply, err := conn.call(ctx, &Call{Load: &p.load})
	if err != nil {
		_ = conn.Close()
	}
	return conn, reply, err
}

// call sends one request. The reply is never nil.
func (c *connection) call(ctx context.Context, call *Call) (*Reply, error) {
	reply := new(Reply)
	done := make(chan error, 1)
	go func() { done <- c.Call("Service.Do", call, reply) }() // Even sending blocks if the process is stopped.

	select {
	case <-ctx.Done():
		return new(Reply), context.Cause(ctx)
	case err := <-done:
		if err != nil {
			return reply, fmt.Errorf("%w %v; see the coordinator's log, check the job's files with dpt data "+
				"preview, or give the coordinator more memory", errCrashed, cmp.Or(c.kill(), err))
		}
		if reply.Failure != nil {
			return reply, reply.Failure
		}
		return reply, nil
	}
}

func (p *process) call(ctx context.Context, call *Call) (reply *Reply, err error) {
	var conn *connection
	for range 2 {
		conn, err = p.replace(ctx, conn)
		if err != nil {
			return nil, err
		}
		reply, err = conn.call(ctx, call)
		if !errors.Is(err, errCrashed) {
			break
		}
	}

	return reply, err
}

// replace returns the current connection, after starting a new process if that is crashed.
func (p *process) replace(ctx context.Context, crashed *connection) (*connection, error) {
	select {
	case p.starting <- struct{}{}:
		defer func() { <-p.starting }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	if p.conn != crashed && p.conn != nil {
		return p.conn, nil
	}

	p.conn = nil
	if err := context.Cause(p.life); err != nil {
		return nil, err
	}

	conn, reply, err := p.connect(ctx)
	if err != nil {
		return nil, UnavailableError{err} // The files were valid before.
	}
	if err := CheckResume(p.spec.Canonical(), reply.Info.Spec); err != nil {
		_ = conn.Close()
		return nil, UnavailableError{err}
	}

	p.conn = conn
	return conn, nil
}

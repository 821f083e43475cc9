package jobcmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/tlsconf"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/dial"
)

const (
	// askTimeout bounds one question to a replica; a change of the replicas may take as long as
	// an election.
	askTimeout = 15 * time.Second
	// maxRedirects bounds how often a question follows the leader.
	maxRedirects = 5
	// electionWait is how long a question waits for a coordinator that is starting or electing
	// a leader.
	electionWait = 3 * time.Second
	// maxAnswer bounds an answer in bytes: a list of thousands of jobs with their evaluations.
	maxAnswer = 64 << 20
)

// coordFlags are the flags of a command that asks a coordinator.
type coordFlags struct {
	coord    []string
	dir      string // in place of coord: where its coordinator, on this machine, writes its outputs
	security tlsconf.Flags
	dialer   dial.Dialer // tests set its Lookup
}

func (f *coordFlags) bind(g *cli.Group) {
	f.coord = []string{"127.0.0.1:7070"}
	g.Strings(&f.coord, "coord", "`ADDRESS,...` of the coordinator's replicas; any of them will do", cli.HostPort)
}

// bindWithOut also binds --out, for commands that look at a job.
func (f *coordFlags) bindWithOut(g *cli.Group) {
	f.bind(g)
	g.String(&f.dir, "out", "`DIR` of a run or a sweep on this machine, in place of --coord", cli.ExistingDir).
		DefaultText("--coord")
}

// checkOut checks that --out is the only one that says what is meant.
func (f *coordFlags) checkOut(cmd *cli.Command) error {
	if cmd.Changed("coord") {
		return cmd.Usagef("--coord and --out, want one of them: a coordinator's address or a directory of outputs")
	}
	return nil
}

// wantedJob is the job that the arguments name. Without any it is, with --out, the one that runs
// there or ran last.
func (f *coordFlags) wantedJob(ctx context.Context, cmd *cli.Command) (string, error) {
	if len(cmd.Args()) > 0 {
		return cmd.Args()[0], nil
	}
	if f.dir == "" {
		return "", cmd.Usagef("no job given, want the name or id of one")
	}
	list, err := listJobs(ctx, f, false)
	if err != nil {
		return "", err
	}
	id := ""
	for _, j := range list.Jobs {
		if j.Status != string(fsm.Waiting) {
			id = j.Id
		}
	}
	if id == "" {
		return "", fmt.Errorf("--out %s: no job has begun there yet", f.dir)
	}
	return id, nil
}

// check checks the flags, and finds the coordinator that --out means.
func (f *coordFlags) check(cmd *cli.Command) error {
	if f.dir != "" {
		if err := f.checkOut(cmd); err != nil {
			return err
		}
		coord, err := outputs.Announced(f.dir)
		if err != nil {
			return err
		}
		if coord == nil {
			return fmt.Errorf("--out %s: nothing runs there now; dpt status --out %s says what is there", f.dir, f.dir)
		}
		f.coord = coord
	}
	addrs := make([]tlsconf.Address, len(f.coord))
	for i, addr := range f.coord {
		addrs[i] = tlsconf.Address{Flag: "coord", Addr: addr}
	}
	return f.security.Check(cmd, addrs...)
}

// asker puts questions to a coordinator's replicas.
type asker struct {
	addrs  []string
	creds  credentials.TransportCredentials
	dialer dial.Dialer
	limit  time.Duration // of a question to one replica; 0 is none
}

// asker opens what secures the connections.
func (f *coordFlags) asker() (*asker, error) {
	secure, err := f.security.Open(slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	creds := secure.Toward(tlsconf.Coordinator).ClientCredentials("the coordinator", false)
	return &asker{addrs: f.coord, creds: creds, dialer: f.dialer, limit: askTimeout}, nil
}

// withoutLimit is for questions that take as long as they do, such as streams.
func (a *asker) withoutLimit() *asker {
	long := *a
	long.limit = 0
	return &long
}

// question asks a coordinator something over a connection.
type question[T any] func(ctx context.Context, c grpc.ClientConnInterface) (T, error)

// askCoordinator puts a question to the replica that leads. It starts with those that --coord
// names, and waits a moment for an election.
func askCoordinator[T any](ctx context.Context, f *coordFlags, q question[T]) (answer T, err error) {
	a, err := f.asker()
	if err != nil {
		return answer, err
	}
	for deadline := time.Now().Add(electionWait); ; {
		answer, err = askReplicas(ctx, a, q)
		if err == nil || !isUnavailable(err) || time.Now().After(deadline) {
			return answer, err
		}
		select {
		case <-time.After(askRetryDelay):
		case <-ctx.Done():
			return answer, context.Cause(ctx)
		}
	}
}

const (
	// askRetryDelay is the time between two attempts to reach a coordinator that is unavailable.
	askRetryDelay = 500 * time.Millisecond
	// firstNotice is how long a coordinator may be unavailable before somebody is told, so that an
	// election is not worth it; noticeInterval is the time to the next notice.
	firstNotice, noticeInterval = 5 * time.Second, 30 * time.Second
)

// patience asks for as long as the coordinator is unavailable.
type patience struct {
	*asker
	notify func(why error) // tells people that it is

	next time.Time // when to; zero while it is available
}

// patient asks for as long as the coordinator is unavailable, and logs that now and then.
func (a *asker) patient(logger *slog.Logger) *patience {
	return &patience{asker: a, notify: func(why error) {
		logger.Warn("no coordinator answers; trying again until one does (Ctrl-C ends that)", "reason", why)
	}}
}

// heard notes that the coordinator is available. A question that takes long calls it, too.
func (p *patience) heard() { p.next = time.Time{} }

// askUntilAvailable puts a question to the coordinator, and again for as long as it is unavailable.
func askUntilAvailable[T any](ctx context.Context, p *patience, q question[T]) (T, error) {
	for {
		answer, err := askReplicas(ctx, p.asker, q)
		if ctx.Err() != nil {
			return answer, context.Cause(ctx)
		}
		if err == nil || !isUnavailable(err) {
			p.heard()
			return answer, err
		}
		switch now := time.Now(); {
		case p.next.IsZero():
			p.next = now.Add(firstNotice)
		case now.After(p.next):
			p.notify(err)
			p.next = now.Add(noticeInterval)
		}
		select {
		case <-time.After(askRetryDelay):
		case <-ctx.Done():
		}
	}
}

// askReplicas asks the replicas in turn, and follows each to the leader that it knows. A name with
// several addresses stands for a replica at each.
func askReplicas[T any](ctx context.Context, a *asker, q question[T]) (answer T, err error) {
	for _, addr := range a.addrs {
		targets, unresolved := a.dialer.Targets(ctx, addr)
		if unresolved != nil {
			err = &coordError{addr: addr, err: unresolved}
		}
		for _, t := range targets {
			if answer, err = askLeader(ctx, a, t, q); err == nil {
				return answer, nil
			}
			if isRefusal(err) {
				return answer, cli.Final(err)
			}
			if !isUnavailable(err) {
				return answer, err
			}
		}
	}
	return answer, err
}

// askLeader asks the replica at a target, and follows it to the leader that it knows.
func askLeader[T any](ctx context.Context, a *asker, first dial.Target, q question[T]) (answer T, err error) {
	t, connect := first, a.dialer.DialTarget(first)
	for range maxRedirects {
		answer, asked := askReplica(ctx, a, t.Name, connect, q)
		if asked == nil {
			return answer, nil
		}
		err = &coordError{addr: t.String(), err: asked}
		leader := coordpb.RedirectOf(asked)
		if leader == "" || leader == t.Name || leader == t.Addr {
			break
		}
		t, connect = dial.Target{Name: leader}, a.dialer.Dial
	}
	if t == first || !isUnavailable(err) {
		return answer, err
	}
	// The leader's address may be good only where the replicas run, as in a cluster's network.
	answer, asked := askReplica(coordpb.Relayed(ctx), a, first.Name, a.dialer.DialTarget(first), q)
	if asked == nil {
		return answer, nil
	}
	if coordpb.RedirectOf(asked) != "" { // no replica of this build
		return answer, err
	}
	return answer, &coordError{addr: first.String(), err: asked}
}

// coordError is an error that a coordinator answers with, or why there is no answer.
type coordError struct {
	addr string
	err  error
}

func (e *coordError) Error() string {
	return fmt.Sprintf("coordinator %s: %s", e.addr, dial.Reason(e.err))
}
func (e *coordError) Unwrap() error { return e.err }

// isUnavailable reports whether an error means that the coordinator cannot be reached now, or that
// no replica leads.
func isUnavailable(err error) bool {
	if _, ok := errors.AsType[*dial.ResolveError](err); ok {
		return true
	}
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded
}

// isRefusal reports whether a coordinator would answer the same another time.
func isRefusal(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.NotFound, codes.AlreadyExists, codes.FailedPrecondition, codes.PermissionDenied,
		codes.Unauthenticated, codes.Unimplemented:
		return true
	}
	return false
}

// askReplica asks the replica of that name, to which connect connects.
func askReplica[T any](
	ctx context.Context, a *asker, name string, connect dial.Func, q question[T],
) (answer T, err error) {
	if a.limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, a.limit)
		defer cancel()
	}
	conn, err := dial.Client(name, lingering(connect), grpc.WithTransportCredentials(a.creds),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxAnswer)),
		// Else a stream from a machine that is gone would wait for ever.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}))
	if err != nil {
		return answer, err
	}
	defer conn.Close()
	return q(ctx, conn)
}

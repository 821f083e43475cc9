package jobcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/dashboard"
	"github.com/dptune/dpt/cmd/internal/httpport"
	"github.com/dptune/dpt/cmd/internal/tlsconf"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/internal/dial"
)

// Dashboard returns the "dpt dashboard" command.
func Dashboard() *cli.Command {
	f := coordFlags{}
	listen := "127.0.0.1:0"
	log := cli.DefaultLog()
	cmd := cli.NewCommand("dpt dashboard", "--coord ADDRESS",
		"Shows a coordinator's jobs in a browser on this machine: prints the page's address and serves it until it is "+
			"stopped. The page asks the coordinator with this command's certificate, so the browser needs none, and "+
			"goes on when the leader changes. With --out it also shows runs that are over, and several beside each "+
			"other.")
	cmd.Short = "Monitor jobs in a browser"
	cmd.Examples = []cli.Example{
		{Command: "dpt dashboard --coord trainer:7070 --insecure"},
		{Text: "A sweep on this machine, with its tables and figures:", Command: "dpt dashboard --out runs/table1"},
		{Text: "All runs in a directory, running or over:", Command: "dpt dashboard --out runs"},
	}
	g := cmd.Group("Coordinator")
	f.bindWithOut(g)
	g.String(&listen, "listen", "`ADDRESS` of the page, on this machine; port 0 picks a free one", cli.HostPort)
	f.security.Bind(cmd.Group("Security"))
	log.Bind(cmd.Group("Log"))
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		files, err := f.watchFiles(func(ctx context.Context) (*standing, error) { return f.lookAtDir(ctx, cmd, nil) })
		if err != nil {
			return err
		}
		if files != nil { // say now what is wrong with the directory
			if _, err := files.look(ctx); err != nil {
				return err
			}
		} else if err := f.check(cmd); err != nil {
			return err
		}
		if host, _, _ := net.SplitHostPort(listen); !isLoopback(host) {
			return cmd.Usagef("--listen %s: reaches beyond this machine, want an address such as 127.0.0.1:0", listen)
		}
		logger := log.Logger(std.Err)
		secure, err := f.security.Open(logger)
		if err != nil {
			return err
		}
		l, err := net.Listen("tcp", listen)
		if err != nil {
			return fmt.Errorf("--listen %s: %w", listen, err)
		}
		var page dashboard.Dashboard
		if _, err := os.Stat(filepath.Join(f.dir, sweep.GridFile)); f.dir != "" && err == nil {
			page.WatchSweep(f.dir)
		}
		if files != nil {
			page.Watch(files)
		} else {
			leader := &leaderConn{
				addrs:  f.coord,
				dialer: f.dialer,
				creds:  secure.Toward(tlsconf.Coordinator).ClientCredentials("the coordinator", false),
			}
			defer leader.close()
			page.Watch(coordpb.NewJobsClient(leader))
			page.WatchReplicas(coordpb.NewReplicasClient(leader))
			page.WatchPrompts(coordpb.NewPromptsClient(leader))
		}

		port := httpport.Local(l, logger)
		defer port.Close()
		key := rand.Text()
		page.Register(func(pattern string, h http.Handler) { port.Handle(pattern, withKey(key, h)) })
		if _, err := fmt.Fprintf(std.Out, "%s?key=%s\n", port.URL(), key); err != nil {
			return err
		}
		<-ctx.Done()
		return nil
	}
	return cmd
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// withKey lets in who has the address that the command has printed: others on this machine are not
// to act with the user's certificate. The browser keeps the key as a cookie.
func withKey(key string, h http.Handler) http.Handler {
	is := func(found string) bool { return subtle.ConstantTimeCompare([]byte(found), []byte(key)) == 1 }
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Browsers have the cookies of all ports in common, and each dashboard has a port.
		_, port, _ := net.SplitHostPort(r.Host)
		name := "dpt-dashboard-" + port
		if r.Method == http.MethodGet && is(r.URL.Query().Get("key")) {
			http.SetCookie(w, &http.Cookie{
				Name: name, Value: key, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode,
			})
			http.Redirect(w, r, r.URL.Path, http.StatusSeeOther)
			return
		}
		if c, err := r.Cookie(name); err != nil || !is(c.Value) {
			http.Error(w, "this page is for who has started dpt dashboard, want the address that it has printed",
				http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// leaderConn is a connection to the replica that leads. A call that finds another replica, or none,
// fails as unavailable; the next call goes where that one has said the leader is, or to the next
// replica. Where the leader is not reached, the replica that has named it relays the calls.
type leaderConn struct {
	addrs  []string
	dialer dial.Dialer
	creds  credentials.TransportCredentials

	mu    sync.Mutex
	conns map[string]*grpc.ClientConn // by address
	at    string                      // the address of the next call; "" is the first of addrs
	namer string                      // of the leader at that address; "" if nobody has named it
	relay bool                        // the replica at that address is to relay the calls
}

func (c *leaderConn) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		conn.Close()
	}
}

// conn is the connection for the next call, with that call's context, and its address.
func (c *leaderConn) conn(ctx context.Context) (context.Context, *grpc.ClientConn, string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.relay {
		ctx = coordpb.Relayed(ctx)
	}
	at := cmp.Or(c.at, c.addrs[0])
	if conn := c.conns[at]; conn != nil {
		return ctx, conn, at, nil
	}
	conn, err := dial.Client(at, c.dialer.Dial, grpc.WithTransportCredentials(c.creds),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxAnswer)))
	if err != nil {
		return ctx, nil, at, err
	}
	if c.conns == nil {
		c.conns = map[string]*grpc.ClientConn{}
	}
	c.conns[at] = conn
	return ctx, conn, at, nil
}

// note learns from how a call to an address has ended, and returns its error.
func (c *leaderConn) note(at string, err error) error {
	if err == nil || !isUnavailable(err) {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if at != cmp.Or(c.at, c.addrs[0]) {
		return err // another call was faster
	}
	switch leader := coordpb.RedirectOf(err); {
	case leader != "" && leader != at && !c.relay:
		c.at, c.namer = leader, at
	case c.namer != "":
		c.at, c.namer, c.relay = c.namer, "", true
	default:
		c.at, c.relay = c.addrs[(slices.Index(c.addrs, at)+1)%len(c.addrs)], false
	}
	return err
}

// Invoke implements grpc.ClientConnInterface.
func (c *leaderConn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	ctx, conn, at, err := c.conn(ctx)
	if err != nil {
		return err
	}
	return c.note(at, conn.Invoke(ctx, method, args, reply, opts...))
}

// NewStream implements grpc.ClientConnInterface.
func (c *leaderConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	ctx, conn, at, err := c.conn(ctx)
	if err != nil {
		return nil, err
	}
	s, err := conn.NewStream(ctx, desc, method, opts...)
	if err != nil {
		return nil, c.note(at, err)
	}
	return &leaderStream{s, c, at}, nil
}

// leaderStream is a stream that ends when its replica does not lead any more.
type leaderStream struct {
	grpc.ClientStream
	from *leaderConn
	at   string
}

func (s *leaderStream) RecvMsg(m any) error { return s.from.note(s.at, s.ClientStream.RecvMsg(m)) }

package flags

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/gofrs/flock"
	"google.golang.org/grpc/credentials"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/internal/fsutil"
)

// tlsDir returns the directory of this user's CA.
func tlsDir() (string, error) {
	if dir := os.Getenv("DPT_TLS_DIR"); dir != "" {
		return dir, nil
	}
	dir, err := os.UserConfigDir()
	return filepath.Join(dir, "dpt", "tls"), err
}

// Unset reports whether no flag chooses how connections are secured.
func (f *TLS) Unset() bool {
	return f.files == auth.Files{} && f.serverNames == nil && !f.insecure && !f.automatic
}

// UseAuthority makes a coordinator use its own CA if no flag secures its connections and one of its
// addresses is not a loopback address. Call it before Check.
func (f *TLS) UseAuthority(addrs ...string) {
	if f.Unset() {
		f.automatic = slices.ContainsFunc(addrs, func(a string) bool { return a != "" && !cli.Loopback(a) })
	}
}

// OpenAuthority returns the CA of a secret or, if that is nil, this user's own CA, which it creates
// if necessary.
func OpenAuthority(secret *auth.Secret) (ca *auth.Authority, err error) {
	open := auth.OpenAuthority
	if secret != nil {
		open = secret.OpenAuthority
	}

	dir, err := tlsDir()
	if err == nil {
		ca, err = open(dir, time.Now)
	}
	if err != nil {
		return nil, fmt.Errorf("open the CA for join tokens: %w; set DPT_TLS_DIR to a private, writable directory", err)
	}
	return ca, nil
}

// Automatic reports whether the coordinator's own CA provides the certificate.
func (f *TLS) Automatic() bool { return f.automatic }

// UseCertificateOf selects the certificate that a CA has issued to its coordinator. Call it before
// Open.
func (f *TLS) UseCertificateOf(ca *auth.Authority) { f.files = ca.Files }

// published describes the credentials of a running coordinator. It holds only paths and names.
type published struct {
	auth.Files
	ServerNames []string
}

// publishedPath returns the file for the coordinator on a port. It includes the host name, because
// machines may share a home directory.
func publishedPath(addr string) (string, error) {
	dir, err := tlsDir()
	host, _ := os.Hostname()
	_, port, _ := net.SplitHostPort(addr)
	return filepath.Join(dir, "running", host+"-"+port+".json"), err
}

// Publish lets this user's commands find the credentials of the coordinator that listens on addr,
// until withdraw is called or the process exits. withdraw is never nil.
func (f *TLS) Publish(addr string) (withdraw func(), err error) {
	withdraw = func() {}
	if f.files.Cert == "" {
		return withdraw, nil
	}

	p := published{f.files, f.serverNames}
	for _, path := range []*string{&p.Cert, &p.Key, &p.CA} {
		*path, err = filepath.Abs(*path)
		if err != nil {
			return withdraw, err
		}
	}

	data, _ := json.Marshal(p) // Strings always encode.
	path, err := publishedPath(addr)
	if err != nil {
		return withdraw, err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return withdraw, err
	}
	if err := fsutil.WriteFileAtomicMode(path, data, 0o600); err != nil {
		return withdraw, err
	}

	lock := flock.New(path, flock.SetFlag(os.O_RDWR))
	// FindLocal holds the lock only briefly, but a coordinator with the same port on another address
	// holds it until it exits.
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()

	if _, err := lock.TryLockContext(ctx, 10*time.Millisecond); err != nil {
		return withdraw, fmt.Errorf("another coordinator on this machine uses the same port: %w", err)
	}

	return func() {
		os.Remove(path)
		lock.Close()
	}, nil
}

// FindLocal selects the credentials that a coordinator on this machine has published for the port
// of one of addrs, unless a flag secures the connections. Call it before Check.
func (f *TLS) FindLocal(addrs []string) {
	for _, addr := range addrs {
		path, err := publishedPath(addr)
		if err != nil || !f.Unset() {
			return
		}

		lock := flock.New(path, flock.SetFlag(os.O_RDONLY))
		stale, _ := lock.TryRLock() // A running coordinator holds the lock.
		lock.Close()

		var p published
		data, err := os.ReadFile(path)
		if stale || err != nil {
			continue
		}
		if err := json.Unmarshal(data, &p); err == nil {
			f.files = p.Files
			f.serverNames = p.ServerNames
		}
	}
}

// AwaitLocal waits until a coordinator on this machine publishes other credentials than the current
// ones, and returns them. It returns false if ctx is done first.
func (f *TLS) AwaitLocal(ctx context.Context, addrs []string) (TLS, bool) {
	for {
		if found, changed := f.RefreshLocal(addrs); changed {
			return found, true
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return *f, false
		}
	}
}

// RefreshLocal is like AwaitLocal, but does not wait.
func (f *TLS) RefreshLocal(addrs []string) (_ TLS, changed bool) {
	found := TLS{roleless: f.roleless}
	found.FindLocal(addrs)
	return found, !found.Unset() && found.files != f.files
}

// clientCredentials returns the credentials with which a command dials a coordinator.
func (f *TLS) clientCredentials(logger *slog.Logger) (credentials.TransportCredentials, error) {
	secure, err := f.Open(logger)
	if err != nil {
		return nil, err
	}
	return secure.ForPeer(auth.Replica).ClientCredentials("the coordinator", false), nil
}

// localCredentials prefers the credentials of a coordinator that has started on this machine since
// the command did.
type localCredentials struct {
	credentials.TransportCredentials // These were opened from security.

	security TLS
	addrs    []string
	logger   *slog.Logger
}

// ClientHandshake implements credentials.TransportCredentials.
func (c *localCredentials) ClientHandshake(
	ctx context.Context, authority string, raw net.Conn,
) (_ net.Conn, _ credentials.AuthInfo, err error) {
	creds := c.TransportCredentials
	if found, changed := c.security.RefreshLocal(c.addrs); changed {
		creds, err = found.clientCredentials(c.logger)
		if err != nil {
			return nil, nil, err
		}
	}
	return creds.ClientHandshake(ctx, authority, raw)
}

// Clone implements credentials.TransportCredentials.
func (c *localCredentials) Clone() credentials.TransportCredentials { return c }

// RequireAuthority records that the coordinator's own CA provides the certificate, because of what,
// such as "a join token". Call it before Check.
func (f *TLS) RequireAuthority(cmd *cli.Command, what string) error {
	if !f.Unset() && !f.automatic {
		return cmd.Usagef("%s cannot be combined with --insecure or the --tls flags", what)
	}
	f.automatic = true
	return nil
}

// WorkerFlags returns the flags that a worker needs besides --coord, with placeholders for secrets.
func (f *TLS) WorkerFlags() string {
	switch {
	case f.automatic:
		return " --token TOKEN (see dpt token create)"
	case f.insecure:
		return " --insecure"
	case f.files.Cert == "":
		return ""
	}
	worker := TLS{files: auth.Files{Cert: "FILE", Key: "FILE", CA: "FILE"}, serverNames: f.serverNames}
	return " " + cli.ShellJoin(worker.Args())
}

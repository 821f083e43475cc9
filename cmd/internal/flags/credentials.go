package flags

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/internal/fsutil"
)

// tlsDir returns the directory of this user's CA. Without a writable home, as in a container, it is
// in the temporary directory.
func tlsDir() (string, error) {
	if dir := os.Getenv("DPT_TLS_DIR"); dir != "" {
		return dir, nil
	}

	config, err := os.UserConfigDir()
	dir := filepath.Join(config, "dpt", "tls")
	if err == nil {
		err = os.MkdirAll(dir, 0o700)
	}
	if err == nil {
		return dir, nil
	}

	dir = filepath.Join(os.TempDir(), fmt.Sprint("dpt-tls-", os.Getuid()))
	return dir, makePrivateDir(dir)
}

// makePrivateDir creates a directory, or verifies that nobody else controls the existing one.
func makePrivateDir(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	info, err := os.Lstat(dir)
	if err != nil {
		return err
	}

	owner := int(info.Sys().(*syscall.Stat_t).Uid)
	if !info.IsDir() || info.Mode().Perm() != 0o700 || owner != os.Getuid() {
		return fmt.Errorf("%s is not a private directory of this user", dir)
	}
	return nil
}

// Unset reports whether no flag chooses how connections are secured.
func (f *TLS) Unset() bool {
	return f.files == auth.Files{} && f.serverNames == nil && !f.insecure && !f.automatic
}

// UseAuthority makes a coordinator use its own CA unless a flag chooses how its connections are
// secured. Call it before Check.
func (f *TLS) UseAuthority() { f.automatic = f.automatic || f.Unset() }

// Insecure reports whether the user has opted out of TLS and authentication.
func (f *TLS) Insecure() bool { return f.insecure }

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
		return nil, fmt.Errorf("open this user's CA: %w; set DPT_TLS_DIR to a private, writable directory", err)
	}
	return ca, nil
}

// Automatic reports whether the coordinator's own CA provides the certificate.
func (f *TLS) Automatic() bool { return f.automatic }

// UseCertificateOf selects the certificate that a CA has issued to its coordinator. Call it before
// Open.
func (f *TLS) UseCertificateOf(ca *auth.Authority) { f.files = ca.Files }

// published describes the credentials of the last coordinator on a port. It holds only paths and
// names. It outlives the coordinator, so that commands can still reach the other replicas.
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
	return filepath.Join(dir, "ports", host+"-"+port+".json"), err
}

// Publish lets this user's commands find the credentials of the coordinator that listens on addr.
func (f *TLS) Publish(addr string) error {
	if f.insecure {
		return nil
	}
	path, err := publishedPath(addr)
	if err != nil {
		return err
	}
	if dir, _ := tlsDir(); (f.automatic || f.found) && filepath.Dir(f.files.CA) == filepath.Clean(dir) {
		return os.RemoveAll(path) // FindLocal defaults to this CA.
	}

	p := published{f.files, f.serverNames}
	for _, file := range []*string{&p.Cert, &p.Key, &p.CA} {
		*file, err = filepath.Abs(*file)
		if err != nil {
			return err
		}
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	data, _ := json.Marshal(p) // Strings always encode.
	return fsutil.WriteFileAtomicMode(path, data, 0o600)
}

// FindLocal selects the credentials that were published for the port of one of addrs, or else those
// of this user's CA, unless a flag secures the connections. Call it before Check.
func (f *TLS) FindLocal(addrs []string) error {
	if !f.Unset() {
		return nil
	}

	f.found = true
	for _, addr := range addrs {
		if p, ok := readPublished(addr); ok {
			f.files = p.Files
			f.serverNames = p.ServerNames
			return nil
		}
	}

	ca, err := OpenAuthority(nil)
	if err != nil {
		return err
	}
	f.files = ca.Files
	return nil
}

// readPublished returns the credentials for the port of addr, if they still exist.
func readPublished(addr string) (p published, ok bool) {
	path, err := publishedPath(addr)
	if err != nil {
		return p, false
	}
	data, _ := os.ReadFile(path)
	err = json.Unmarshal(data, &p)
	return p, err == nil && cli.ExistingFile(p.Key) == nil
}

// explainRefusal rewords the rejection of credentials that the user did not choose.
func explainRefusal(r *auth.RefusedError) {
	if auth.IsUnknownCA(r) {
		r.Reason = "belongs to another user or machine"
		r.Remedy = "pass --token with the token that it printed, or one from dpt token create"
	}
	if _, plaintext := errors.AsType[tls.RecordHeaderError](r); plaintext {
		r.Remedy = "check the port, or pass --insecure if the coordinator was started with it"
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
	err := found.FindLocal(addrs)
	return found, err == nil && found.files != f.files
}

// clientCredentials returns the credentials with which a command dials a coordinator.
func (f *TLS) clientCredentials(logger *slog.Logger) (*auth.ClientCredentials, error) {
	secure, err := f.Open(logger)
	if err != nil {
		return nil, err
	}
	return secure.CoordinatorCredentials(), nil
}

// localCredentials prefers the credentials of a coordinator that has started on this machine since
// the command did.
type localCredentials struct {
	*auth.ClientCredentials // These were opened from security.

	security TLS
	addrs    []string
	logger   *slog.Logger
}

// ClientHandshake implements credentials.TransportCredentials.
func (c *localCredentials) ClientHandshake(
	ctx context.Context, authority string, raw net.Conn,
) (_ net.Conn, _ credentials.AuthInfo, err error) {
	creds := c.ClientCredentials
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

// WorkerFlags returns the flags that a worker needs besides --coord and a token.
func (f *TLS) WorkerFlags() string {
	switch {
	case f.insecure:
		return " --insecure"
	case f.automatic:
		return ""
	}
	worker := TLS{files: auth.Files{Cert: "FILE", Key: "FILE", CA: "FILE"}, serverNames: f.serverNames}
	return " " + cli.ShellJoin(worker.Args())
}

package flags

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/internal/certs"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/sleep"
	"github.com/dptune/dpt/internal/userdir"
)

// tlsDir returns the directory of this user's CA.
func tlsDir() (string, error) {
	if dir := os.Getenv("DPT_TLS_DIR"); dir != "" {
		return dir, fsutil.MakeOwnDir(dir)
	}
	return userdir.Choose("tls", configuredTLSDir)
}

// configuredTLSDir creates dpt/tls in the user's configuration directory. It returns an error if
// another user owns one of the three, and so could replace the CA.
func configuredTLSDir() (string, error) {
	config, err := os.UserConfigDir()
	if err != nil {
		return "", err
	}
	if info, err := os.Lstat(config); err == nil && fsutil.CheckOwner(config, info, 0) != nil {
		return "", fs.ErrPermission
	}

	dir := filepath.Join(config, "dpt", "tls")
	if err := fsutil.MakeOwnDir(filepath.Dir(dir)); err != nil {
		return "", err
	}
	if err := fsutil.MakeOwnDir(dir); err != nil {
		return "", err
	}
	if _, err := os.Stat(filepath.Join(dir, certs.CAKeyFile)); !errors.Is(err, fs.ErrNotExist) {
		return dir, err // Other machines may trust this CA, so it is used even in a read-only home.
	}
	return dir, userdir.MakeWritable(dir, 0o700)
}

// Unset reports whether no flag chooses how connections are secured.
func (f *TLS) Unset() bool {
	return f.files == auth.Files{} && f.serverNames == nil && !f.insecure && !f.automatic && f.jobSecret == nil
}

// UseAuthority makes a coordinator use its own CA unless a flag chooses how its connections are
// secured. Call it before Check.
func (f *TLS) UseAuthority() { f.automatic = f.automatic || f.Unset() }

// jobSecretVariable passes a job's secret to its workers. Only their user can read it there.
const jobSecretVariable = "DPT_JOB_SECRET"

// UseJobSecret replaces the user's CA with a random secret, for a coordinator whose workers are its
// own subprocesses. The job then depends on no file that outlives it.
func (f *TLS) UseJobSecret() (err error) {
	f.automatic = false
	f.jobSecret, err = auth.NewSecret()
	return err
}

// JobSecret returns the secret of UseJobSecret as text, or "".
func (f *TLS) JobSecret() string {
	if f.jobSecret == nil {
		return ""
	}
	return f.jobSecret.Reveal()
}

// Env returns the variables that a worker subprocess needs besides Args.
func (f *TLS) Env() []string { return []string{jobSecretVariable + "=" + f.JobSecret()} }

// InheritJobSecret selects the secret that the parent process has passed with Env, if any.
func (f *TLS) InheritJobSecret() (inherited bool, err error) {
	if text := os.Getenv(jobSecretVariable); text != "" {
		f.jobSecret, err = auth.ParseSecret(text)
	}
	return f.jobSecret != nil, err
}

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
	Hosts       []string // Hosts names the coordinator and the other replicas, as clients reach them.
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
// They also apply to the hosts of the aliases, which are its other addresses and its peers'.
func (f *TLS) Publish(addr string, aliases ...string) error {
	if f.insecure || f.jobSecret != nil {
		return nil
	}
	path, err := publishedPath(addr)
	if err != nil {
		return err
	}
	if dir, _ := tlsDir(); (f.automatic || f.found) && filepath.Dir(f.files.CA) == filepath.Clean(dir) {
		return os.RemoveAll(path) // FindLocal defaults to this CA.
	}

	p := published{Files: f.files, ServerNames: f.serverNames}
	for _, alias := range aliases {
		if host, _, err := net.SplitHostPort(alias); err == nil {
			p.Hosts = append(p.Hosts, host)
		}
	}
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

// readPublished returns the credentials for the port of addr, if they apply to its host and still
// exist.
func readPublished(addr string) (p published, ok bool) {
	path, err := publishedPath(addr)
	if err != nil {
		return p, false
	}
	data, _ := os.ReadFile(path)
	err = json.Unmarshal(data, &p)
	return p, err == nil && cli.ExistingFile(p.Key) == nil && p.appliesTo(addr)
}

// appliesTo reports whether addr is on this machine or on one of p.Hosts. A coordinator elsewhere
// may have the same port and other credentials.
func (p published) appliesTo(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	if host == "" || cli.Loopback(addr) || slices.Contains(p.Hosts, host) {
		return true
	}

	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	lookup := func(name string) []string {
		ips, _ := net.DefaultResolver.LookupHost(ctx, name) // A name that does not resolve matches nothing.
		return ips
	}

	known := []string{net.IPv4zero.String(), net.IPv6unspecified.String()}
	interfaces, _ := net.InterfaceAddrs()
	for _, a := range interfaces {
		if network, ok := a.(*net.IPNet); ok {
			known = append(known, network.IP.String())
		}
	}
	ips := lookup(host)
	for _, name := range p.Hosts {
		known = append(known, lookup(name)...)
	}
	return slices.ContainsFunc(ips, func(ip string) bool { return slices.Contains(known, ip) })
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
		if sleep.For(ctx, time.Second) != nil {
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

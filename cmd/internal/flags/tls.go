package flags

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/internal/certs"
)

// TLS are --tls-cert, --tls-key, --tls-ca, --tls-server-name, --tls-roleless and --insecure. The
// zero value is as if none were given.
type TLS struct {
	files       auth.Files
	serverNames []string // NAME or ROLE=NAME
	roleless    []string // the roles of certificates that name none; nil for the defaults
	insecure    bool
}

// Bind adds the flags to the group.
func (f *TLS) Bind(g *cli.Group) {
	g.String(&f.files.Cert, "tls-cert", "this machine's certificate, a PEM `FILE`; dpt certs makes it", cli.NotEmpty).
		DefaultText("no TLS")
	g.String(&f.files.Key, "tls-key", "the certificate's key, a PEM `FILE`", cli.NotEmpty).DefaultText("no TLS")
	g.String(&f.files.CA, "tls-ca", "PEM `FILE` of the CAs whose certificates are accepted", cli.NotEmpty).
		DefaultText("no TLS")
	g.Strings(&f.serverNames, "tls-server-name", "verify peers' certificates for a name instead of the host that is "+
		"dialed: `NAME` for every peer, or coordinator=NAME, worker=NAME or both for those", serverNameEntry).
		DefaultText("the host that is dialed")
	f.roleless = defaultRoleless()
	g.Strings(&f.roleless, "tls-roleless",
		"`ROLE,...` of certificates that name no role, such as another CA program's: "+auth.JoinRoles(auth.AllRoles),
		auth.CheckRole)
	g.Bool(&f.insecure, "insecure", "allow connections beyond this machine without TLS")
}

// defaultRoleless are the roles of certificates that name none, unless a flag says otherwise.
func defaultRoleless() (names []string) {
	for _, r := range auth.DefaultPolicy.Roleless {
		names = append(names, string(r))
	}
	return names
}

// serverNameEntry checks for one NAME or ROLE=NAME.
func serverNameEntry(v string) error {
	role, name, ok := strings.Cut(v, "=")
	if !ok {
		role, name = "", v
	}
	if ok && role != "coordinator" && role != "worker" {
		return fmt.Errorf("found the role %q, want coordinator or worker", role)
	}
	if err := certs.CheckHost(name); err != nil {
		return err
	}
	if strings.Contains(name, "*") {
		return errors.New("found a wildcard, want the name itself, which a wildcard certificate is good for")
	}
	return nil
}

// namesOfRoles are the values of --tls-server-name by role. The error tells of a role with two.
func (f *TLS) namesOfRoles() (map[auth.Role]string, error) {
	names := map[auth.Role]string{}
	for _, v := range f.serverNames {
		role, name, ok := strings.Cut(v, "=")
		roles := []auth.Role{auth.Worker}
		if role == "coordinator" {
			roles[0] = auth.Replica
		}
		if !ok {
			name, roles = v, []auth.Role{auth.Replica, auth.Worker}
		}
		for _, r := range roles {
			if names[r] != "" {
				return nil, fmt.Errorf("--tls-server-name %s: found two names for the %s, want one",
					strings.Join(f.serverNames, ","), r)
			}
			names[r] = name
		}
	}
	return names, nil
}

// Check checks that all three files are given or none, and that without TLS the addresses stay on
// this machine. Call it after cmd.Parse. An empty address is not checked.
func (f *TLS) Check(cmd *cli.Command, addresses ...Address) error {
	var given, missing []string
	for _, file := range []struct{ flag, path string }{{"--tls-cert", f.files.Cert}, {"--tls-key", f.files.Key},
		{"--tls-ca", f.files.CA}} {
		if file.path == "" {
			missing = append(missing, file.flag)
		} else {
			given = append(given, file.flag)
		}
	}
	switch {
	case len(given) > 0 && len(missing) > 0:
		return cmd.Usagef("%s without %s, want all of --tls-cert, --tls-key and --tls-ca or none",
			strings.Join(given, " and "), strings.Join(missing, " and "))
	case len(given) > 0 && f.insecure:
		return cmd.Usagef("--insecure and --tls-cert, want one of them: with TLS every connection is verified")
	case len(given) == 0 && len(f.serverNames) > 0:
		return cmd.Usagef("--tls-server-name without TLS, want --tls-cert, --tls-key and --tls-ca with it")
	}
	if _, err := f.namesOfRoles(); err != nil {
		return cmd.Usagef("%v", err)
	}
	if len(given) > 0 || f.insecure {
		return nil
	}
	for _, a := range addresses {
		if a.Addr != "" && !cli.Loopback(a.Addr) {
			return cmd.Usagef("--%s %s: reaches beyond this machine without TLS, want --tls-cert, --tls-key and "+
				"--tls-ca (dpt certs makes them), a loopback address or --insecure", a.Flag, a.Addr)
		}
	}
	return nil
}

// Address is the value of a flag that gives an address to listen on or to dial.
type Address struct{ Flag, Addr string }

// Open reads and checks the files, if there are any. Call it after Check.
func (f *TLS) Open(log *slog.Logger) (*auth.Transport, error) {
	if f.files.Cert == "" {
		return auth.Plain(log), nil
	}
	names, err := f.namesOfRoles()
	if err != nil {
		return nil, err
	}
	cfg := auth.Config{Files: f.files, ServerNames: names, Logger: log}
	for _, r := range f.roleless {
		cfg.Policy.Roleless = append(cfg.Policy.Roleless, auth.Role(r))
	}
	return auth.Open(cfg)
}

// Args are the flags as a child process of this program takes them.
func (f *TLS) Args() []string {
	var args []string
	if f.files.Cert != "" {
		args = append(args, "--tls-cert", f.files.Cert, "--tls-key", f.files.Key, "--tls-ca", f.files.CA)
	}
	if f.roleless != nil && !slices.Equal(f.roleless, defaultRoleless()) {
		args = append(args, "--tls-roleless", strings.Join(f.roleless, ","))
	}
	if len(f.serverNames) > 0 {
		args = append(args, "--tls-server-name", strings.Join(f.serverNames, ","))
	}
	if f.insecure {
		args = append(args, "--insecure")
	}
	return args
}

package flags

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/internal/certs"
	"github.com/dptune/dpt/internal/sleep"
)

// TLS holds the --tls-* flags and --insecure. The zero value disables TLS.
type TLS struct {
	files       auth.Files
	serverNames []string // Each entry is NAME or ROLE=NAME.
	roleless    []string
	insecure    bool
	automatic   bool         // automatic is set if the coordinator's own CA provides the certificate.
	found       bool         // found is set if FindLocal has selected the files.
	jobSecret   *auth.Secret // See UseJobSecret.
}

// Bind adds the flags to the group.
func (f *TLS) Bind(g *cli.Group) {
	g.String(&f.files.Cert, "tls-cert", "present the certificate in PEM `FILE`; see dpt certs", cli.NotEmpty).
		DefaultText("none")
	g.String(&f.files.Key, "tls-key", "read the private key from PEM `FILE`", cli.NotEmpty).
		Private().DefaultText("none")
	g.String(&f.files.CA, "tls-ca", "trust the CAs in PEM `FILE`", cli.NotEmpty).
		DefaultText("none")
	g.Strings(&f.serverNames, "tls-server-name", "verify peer certificates against `NAME` instead of the dialed "+
		"host; use coordinator=NAME and worker=NAME to set it per role", serverNameEntry).
		DefaultText("the dialed host")
	f.roleless = defaultRoleless()
	g.Strings(&f.roleless, "tls-roleless",
		"grant `ROLE,...` to certificates that carry no role, such as those of an "+
			"external CA: "+auth.JoinRoles(auth.AllRoles),
		auth.CheckRole)
	g.Bool(&f.insecure, "insecure", "disable TLS, and admit anyone who can reach the ports")
}

func defaultRoleless() (names []string) {
	for _, r := range auth.DefaultPolicy.Roleless {
		names = append(names, string(r))
	}
	return names
}

// serverNameEntry validates NAME or ROLE=NAME.
func serverNameEntry(v string) error {
	role, name, ok := strings.Cut(v, "=")
	if !ok {
		role = ""
		name = v
	}
	if ok && role != "coordinator" && role != "worker" {
		return fmt.Errorf("found the role %q, want coordinator or worker", role)
	}

	if err := certs.CheckHost(name); err != nil {
		return err
	}
	if strings.Contains(name, "*") {
		return errors.New("found a wildcard, want a concrete host name")
	}

	return nil
}

// namesByRole parses --tls-server-name. Each role may have only one name.
func (f *TLS) namesByRole() (map[auth.Role]string, error) {
	names := map[auth.Role]string{}
	for _, v := range f.serverNames {
		role, name, ok := strings.Cut(v, "=")
		roles := []auth.Role{auth.Worker}
		if role == "coordinator" {
			roles[0] = auth.Replica
		}
		if !ok {
			name = v
			roles = []auth.Role{auth.Replica, auth.Worker}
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

// Check requires all three files or none. Without TLS or --insecure, every non-empty address must
// be a loopback address.
func (f *TLS) Check(cmd *cli.Command, addresses ...Address) error {
	var given, missing []string
	files := []struct{ flag, path string }{
		{"--tls-cert", f.files.Cert},
		{"--tls-key", f.files.Key},
		{"--tls-ca", f.files.CA},
	}
	for _, file := range files {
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
		return cmd.Usagef("--insecure and --tls-cert are mutually exclusive")
	case len(given) == 0 && len(f.serverNames) > 0:
		return cmd.Usagef("--tls-server-name requires --tls-cert, --tls-key and --tls-ca")
	}

	if _, err := f.namesByRole(); err != nil {
		return cmd.Usagef("%v", err)
	}
	if len(given) > 0 || f.insecure || f.automatic || f.jobSecret != nil {
		return nil
	}

	for _, a := range addresses {
		if a.Addr == "" || cli.Loopback(a.Addr) {
			continue
		}
		return cmd.Usagef("--%s %s: non-loopback address without TLS; set --tls-cert, --tls-key and --tls-ca "+
			"(see dpt certs), or use a loopback address or --insecure", a.Flag, a.Addr)
	}

	return nil
}

// Address is a listen or dial address together with the flag that set it.
type Address struct{ Flag, Addr string }

// Open returns the configured transport. Call it after Check.
func (f *TLS) Open(log *slog.Logger) (*auth.Transport, error) {
	if f.jobSecret != nil {
		return f.jobSecret.Transport(log)
	}
	if f.files.Cert == "" {
		return auth.Plain(log), nil
	}

	names, err := f.namesByRole()
	if err != nil {
		return nil, err
	}

	cfg := auth.Config{Files: f.files, ServerNames: names, Logger: log}
	if f.found {
		cfg.Explain = explainRefusal
	}
	if f.found || f.automatic { // The user need not know of this certificate.
		cfg.Logger = cli.WarningsOnly(log)
		cfg.NoReload = true
	}
	for _, r := range f.roleless {
		cfg.Policy.Roleless = append(cfg.Policy.Roleless, auth.Role(r))
	}
	return auth.Open(cfg)
}

// OpenWhenValid is like Open, but waits while the certificate is not yet valid, as on a machine
// that has booted with a wrong clock.
func (f *TLS) OpenWhenValid(ctx context.Context, log *slog.Logger) (*auth.Transport, error) {
	const warnEvery = 30 // This counts attempts, because the clock is about to jump.
	for attempt := 0; ; attempt++ {
		secure, err := f.Open(log)
		if _, wrongClock := errors.AsType[*auth.ClockError](err); !wrongClock {
			return secure, err
		}

		if attempt%warnEvery == 0 {
			log.Warn("the clock of this machine or of the certificate's issuer is wrong; retrying", "reason", err,
				"remedy", "correct the clock, or replace the certificate")
		}

		if err := sleep.For(ctx, time.Second); err != nil {
			return nil, err
		}
	}
}

// Args returns the arguments that pass this configuration to a subprocess.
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

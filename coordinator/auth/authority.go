package auth

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/gofrs/flock"

	"github.com/dptune/dpt/internal/certs"
	"github.com/dptune/dpt/internal/fsutil"
)

const (
	// anyHost is the name of a certificate that its roles identify at any address. The domain is
	// reserved (RFC 2606), so no public CA issues it.
	anyHost = "any-host.dpt.invalid"
	// coordinatorName names the certificate that an Authority's coordinator presents.
	coordinatorName = "coordinator"

	authorityLifetime = 3650 * 24 * time.Hour
	// workerLifetime is the validity of a joined worker's certificate.
	workerLifetime = 12 * time.Hour
)

// Authority is the CA with which a coordinator issues certificates to workers that have a [Token].
type Authority struct {
	// Files holds the coordinator's certificate. It has all roles, like the CA's key beside it.
	Files Files
	// Created reports that OpenAuthority created the CA.
	Created bool
	// Now is the clock for certificates and tokens.
	Now func() time.Time

	ca *certs.KeyPair
}

// coordinatorHosts and coordinatorRoles describe the coordinator's certificate.
var (
	coordinatorHosts = []string{coordinatorName, anyHost}
	coordinatorRoles = []string{string(Replica), string(Worker), string(Admin)}
)

// OpenAuthority loads the CA and the coordinator's certificate in dir, and creates those that are
// missing. Replicas that do not share dir need [Secret.OpenAuthority].
func OpenAuthority(dir string, now func() time.Time) (*Authority, error) {
	return openAuthority(dir, now, func(a *Authority) error {
		files, err := certs.Make(certs.Request{
			Dir: dir, Leaves: [][]string{coordinatorHosts}, Roles: coordinatorRoles, Force: true, Now: now(),
			CAFor: authorityLifetime, LeafFor: authorityLifetime,
		})
		a.Created = err == nil && !files[0].Kept
		return err
	})
}

// OpenAuthority returns the CA that derives from the secret. It stores the CA and the coordinator's
// certificate in a subdirectory of parent, where commands on the same machine read them.
func (s *Secret) OpenAuthority(parent string, now func() time.Time) (*Authority, error) {
	dir := filepath.Join(parent, "cluster-"+s.String())
	return openAuthority(dir, now, func(a *Authority) error {
		leaf, err := certs.Issue(s.ca, coordinatorHosts, coordinatorRoles, always)
		if err != nil {
			return err
		}

		for _, file := range []struct {
			path string
			data []byte
		}{
			{filepath.Join(dir, certs.CAKeyFile), s.ca.KeyPEM},
			{a.Files.CA, s.ca.CertPEM},
			{a.Files.Key, leaf.KeyPEM},
			{a.Files.Cert, leaf.CertPEM}, // This file marks the directory as complete.
		} {
			if err := fsutil.WriteFileAtomicMode(file.path, file.data, 0o600); err != nil {
				return err
			}
		}
		return nil
	})
}

// openAuthority loads the CA in dir. It first calls create if the coordinator has no certificate.
func openAuthority(dir string, now func() time.Time, create func(*Authority) error) (*Authority, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}

	cert, key := certs.LeafFiles(coordinatorName)
	a := &Authority{Now: now, Files: Files{
		Cert: filepath.Join(dir, cert), Key: filepath.Join(dir, key), CA: filepath.Join(dir, certs.CAFile),
	}}

	// The lock serializes processes that create the CA together. Some file systems do not support it.
	lock := flock.New(dir, flock.SetFlag(os.O_RDONLY))
	defer lock.Close()
	if _, err := os.Stat(a.Files.Cert); err == nil {
		_ = lock.RLock() // A suspended reader must not block the others.
	} else {
		_ = lock.Lock()
	}

	_, err := os.Stat(a.Files.Cert)
	if errors.Is(err, fs.ErrNotExist) {
		err = create(a)
	}
	if err != nil {
		return nil, err
	}

	a.ca, err = certs.LoadCA(dir, now())
	if err != nil {
		return nil, err
	}
	return a, nil
}

// Issue returns a short-lived certificate for the key of a PKCS #10 request, and the CA's
// certificate. All three are in DER. The certificate has only the given role and names the token.
func (a *Authority) Issue(csr []byte, tokenID string, role Role) (cert, ca []byte, err error) {
	uris := []*url.URL{{Scheme: certs.RoleScheme, Opaque: string(role)}, {Scheme: tokenScheme, Opaque: tokenID}}
	cert, err = certs.SignRequest(a.ca, csr, string(role)+" with token "+tokenID, anyHost, uris,
		certs.ValidFor(a.Now(), workerLifetime))
	if err != nil {
		return nil, nil, fmt.Errorf("certificate request: %w", err)
	}
	return cert, a.ca.Cert.Raw, nil
}

// WithAuthority returns a Transport whose servers also accept workers that come to join, and which
// have no certificate yet. The caller must authorize each request. a may be nil.
func (c *Transport) WithAuthority(a *Authority) *Transport {
	joinable := *c
	joinable.authority = a
	return &joinable
}

package certs

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
)

// These are the names of the CA's files.
const (
	CAFile    = "ca.pem"
	CAKeyFile = "ca-key.pem"
)

// These are the keys of a kubernetes.io/tls Secret, as used by cert-manager.
const (
	SecretCert = "tls.crt"
	SecretKey  = "tls.key"
	SecretCA   = "ca.crt"
)

// Request describes the certificates to create.
type Request struct {
	Dir     string
	Leaves  [][]string // Leaves lists each machine's hosts; the first names its files.
	Roles   []string
	CAFor   time.Duration
	LeafFor time.Duration
	Force   bool // Force overwrites the leaves that Make has written, but never the CA.
	Secrets bool // Secrets also writes a Kubernetes Secret directory per machine.
	Now     time.Time
	CAName  string // CAName is the common name of a new CA. The default has the date and a nonce.
}

// File describes a file that Make wrote or reused.
type File struct {
	Path string
	Kept bool // Kept is set if the file already existed.
	What string
}

// LeafFiles returns the file names for a host.
func LeafFiles(host string) (cert, key string) {
	base := strings.NewReplacer("*", "_", ":", "_").Replace(host)
	return base + ".pem", base + "-key.pem"
}

// SecretDir returns the name of a host's Kubernetes Secret directory.
func SecretDir(host string) string {
	cert, _ := LeafFiles(host)
	return strings.TrimSuffix(cert, ".pem")
}

// Make creates the CA if necessary, and a certificate and key per machine. It checks for conflicts
// before writing anything. Without Force, an existing file is an error that wraps fs.ErrExist.
func Make(r Request) ([]File, error) {
	if err := os.MkdirAll(r.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the certificate directory: %w", err)
	}

	owners := map[string]string{CAFile: "the CA", CAKeyFile: "the CA"}
	for _, hosts := range r.Leaves {
		cert, key := LeafFiles(hosts[0])
		names := []string{cert, key}
		if r.Secrets {
			names = append(names, SecretDir(hosts[0]))
		}

		for _, name := range names {
			if owner, ok := owners[name]; ok {
				return nil, fmt.Errorf("the file %s of %s conflicts with that of %s", name, hosts[0], owner)
			}
			owners[name] = hosts[0]
			path := filepath.Join(r.Dir, name)
			_, err := os.Lstat(path)
			if err == nil && !r.Force {
				return nil, fmt.Errorf("%s: %w", path, fs.ErrExist)
			}
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
		}
	}

	ca, kept, err := openCA(r)
	if err != nil {
		return nil, err
	}

	type write struct {
		name string
		data []byte
		mode fs.FileMode
		what string
	}

	var writes []write
	add := func(cert, key string, p *KeyPair, what string) {
		until := ", valid until " + formatTime(p.Cert.NotAfter)
		writes = append(writes,
			write{key, p.KeyPEM, 0o600, "key of the " + what},
			write{cert, p.CertPEM, 0o644, what + until})
	}

	var files []File
	if kept {
		what := fmt.Sprintf("CA %q, valid until %s", ca.Cert.Subject.CommonName, formatTime(ca.Cert.NotAfter))
		files = append(files, File{Path: filepath.Join(r.Dir, CAFile), Kept: true, What: what})
	} else {
		add(CAFile, CAKeyFile, ca, fmt.Sprintf("CA %q", ca.Cert.Subject.CommonName))
	}

	for _, hosts := range r.Leaves {
		leaf, err := Issue(ca, hosts, r.Roles, ValidFor(r.Now, r.LeafFor))
		if err != nil {
			return nil, err
		}

		cert, key := LeafFiles(hosts[0])
		what := "certificate for " + strings.Join(hosts, ", ")
		if len(r.Roles) > 0 {
			what += " as " + strings.Join(r.Roles, ", ")
		}
		add(cert, key, leaf, what)

		if r.Secrets {
			dir := SecretDir(hosts[0])
			writes = append(writes,
				write{filepath.Join(dir, SecretCA), ca.CertPEM, 0o644, "the CA for a Secret"},
				write{filepath.Join(dir, SecretKey), leaf.KeyPEM, 0o600, "the key for a Secret"},
				write{filepath.Join(dir, SecretCert), leaf.CertPEM, 0o644, "the certificate for a Secret"})
		}
	}

	var names []string
	for _, w := range writes {
		names = append(names, filepath.ToSlash(w.name))
	}
	written := owned.In(r.Dir, "certs")
	if err := written.Reserve(names...); err != nil {
		return nil, err
	}

	for _, w := range writes {
		path := filepath.Join(r.Dir, w.name)
		err := os.MkdirAll(filepath.Dir(path), 0o700)
		if err == nil {
			err = fsutil.WriteFileAtomicMode(path, w.data, w.mode)
		}
		if err != nil {
			return files, fmt.Errorf("write %s: %w", path, err)
		}
		files = append(files, File{Path: path, What: w.what})
	}

	return files, written.Seal(names...)
}

// openCA loads the directory's CA, or creates one if neither of its files exists.
func openCA(r Request) (ca *KeyPair, kept bool, err error) {
	ca, err = LoadCA(r.Dir, r.Now)
	if !errors.Is(err, fs.ErrNotExist) {
		return ca, err == nil, err
	}
	var nonce [4]byte
	rand.Read(nonce[:])
	// The nonce distinguishes a CA from its replacement in error messages.
	name := cmp.Or(r.CAName, fmt.Sprintf("dpt CA %s %x", r.Now.UTC().Format(time.DateOnly), nonce))
	ca, err = NewCA(name, ValidFor(r.Now, r.CAFor))
	return ca, false, err
}

// LoadCA loads the CA in dir, which must not have expired. The error wraps fs.ErrNotExist only if
// neither of its files exists.
func LoadCA(dir string, now time.Time) (*KeyPair, error) {
	certPath := filepath.Join(dir, CAFile)
	keyPath := filepath.Join(dir, CAKeyFile)
	cert, certErr := os.ReadFile(certPath)
	key, keyErr := os.ReadFile(keyPath)
	noCert := errors.Is(certErr, fs.ErrNotExist)
	noKey := errors.Is(keyErr, fs.ErrNotExist)
	switch {
	case noCert && !noKey:
		return nil, fmt.Errorf("found the CA's key %s without its certificate %s, want both or neither",
			keyPath, certPath)
	case noKey && !noCert:
		return nil, fmt.Errorf("found the CA's certificate %s without its key %s, want both or neither",
			certPath, keyPath)
	case certErr != nil || keyErr != nil:
		return nil, cmp.Or(certErr, keyErr)
	}

	ca, err := parseCA(cert, key)
	if err != nil {
		return nil, fmt.Errorf("the CA in %s: %w", dir, err)
	}
	if !now.Before(ca.Cert.NotAfter) {
		return nil, fmt.Errorf("the CA in %s: %q expired %s; create a new CA in another directory",
			dir, ca.Cert.Subject.CommonName, formatTime(ca.Cert.NotAfter))
	}

	return ca, nil
}

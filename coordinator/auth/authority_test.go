package auth

import (
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/net/certs"
)

// openValid opens the CA in dir, verifies its files, and returns its pin.
func openValid(dir string) (string, error) {
	a, err := OpenAuthority(dir, time.Now)
	if err != nil {
		return "", err
	}
	_, err = a.Files.load(time.Now())
	return pinOf(a.ca.Cert), err
}

func TestSimultaneousStartsAgreeOnOneCA(t *testing.T) {
	for range 5 {
		dir := filepath.Join(t.TempDir(), "tls")
		var pins [8]string
		var errs [8]error
		var starts sync.WaitGroup
		for i := range pins {
			starts.Go(func() { pins[i], errs[i] = openValid(dir) })
		}
		starts.Wait()

		for i := range pins {
			require.NoError(t, errs[i])
			assert.Equal(t, pins[0], pins[i])
		}
	}
}

func TestCertificatesAreRestoredFromTheKeys(t *testing.T) {
	dir := t.TempDir()
	_, err := certs.Make(certs.Request{ // These certificates are not valid yet.
		Dir: dir, Leaves: [][]string{coordinatorHosts}, Roles: coordinatorRoles,
		Now: time.Now().Add(8 * time.Hour), CAFor: time.Hour, LeafFor: time.Hour,
	})
	require.NoError(t, err)
	original, err := certs.LoadCA(dir, time.Now())
	require.NoError(t, err)
	other, err := certs.NewCA("other", always)
	require.NoError(t, err)

	caPath := filepath.Join(dir, certs.CAFile)
	for i, damage := range []func() error{
		func() error { return nil },
		func() error { return os.Remove(caPath) },
		func() error { return os.Truncate(filepath.Join(dir, "coordinator.pem"), 9) },
		func() error { return os.Remove(filepath.Join(dir, "coordinator-key.pem")) },
		func() error { return os.WriteFile(caPath, other.CertPEM, 0o644) },
	} {
		require.NoError(t, damage())
		pin, err := openValid(dir)
		require.NoError(t, err, i)
		assert.Equal(t, pinOf(original.Cert), pin, i)
	}
}

func TestCAMustBelongToThisUserAlone(t *testing.T) {
	open := func(name string, change func(path string) error) error {
		dir := t.TempDir()
		_, err := openValid(dir)
		require.NoError(t, err)
		require.NoError(t, change(filepath.Join(dir, name)))
		_, err = openValid(dir)
		return err
	}

	for _, name := range []string{certs.CAKeyFile, certs.CAFile, "coordinator-key.pem", "coordinator.pem"} {
		assert.ErrorContains(t, open(name, func(path string) error { return os.Chmod(path, 0o666) }), "not private")
	}
	if os.Geteuid() == 0 {
		for _, name := range []string{".", certs.CAKeyFile, certs.CAFile} {
			assert.ErrorContains(t, open(name, func(path string) error { return os.Chown(path, 1, 1) }), "belongs to")
		}
	}
}

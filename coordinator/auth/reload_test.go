package auth

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/net/certs"
	"github.com/dptune/dpt/internal/testutil"
)

// mustConnect performs a handshake and checks the name on each side's certificate.
func mustConnect(t *testing.T, server, client *Transport, serverName, clientName string) {
	t.Helper()
	m, _ := connect(t, server, client)
	require.NoErrorf(t, m.client, "the server's error: %v", m.server)
	assert.Equal(t, serverName, nameOf(m.clientSaw), "the server shows")
	assert.Equal(t, clientName, nameOf(m.serverSaw), "the client shows")
}

func TestReloadsCertificates(t *testing.T) {
	ca := newCA(t, "ca")
	c := newClock()
	var log LogBuffer
	sf := files(t, newLeaf(t, ca, "server-1", start), ca)
	cf := files(t, newLeaf(t, ca, "client-1", start), ca)
	server := open(t, sf, c, &log)
	client := open(t, cf, c, &log)
	kept := client.Client("127.0.0.1", "test") // An existing configuration must also reload.
	mustConnect(t, server, client, "server-1", "client-1")
	assert.NotContains(t, log.String(), "read again", "files that did not change were read again")

	sf.Replace(t, newLeaf(t, ca, "server-2", start), ca)
	mustConnect(t, server, client, "server-2", "client-1")
	cf.Replace(t, newLeaf(t, ca, "client-2", start), ca)
	mustConnect(t, server, client, "server-2", "client-2")
	cert, err := kept.GetClientCertificate(nil)
	require.NoError(t, err)
	assert.Equal(t, "client-2", nameOf(cert.Leaf))

	n := strings.Count(log.String(), `msg="TLS files reloaded"`)
	assert.Equalf(t, 2, n, "%d lines of files read again: %s", n, &log)

	// Overwrite the files in place, keeping their inodes.
	next := newLeaf(t, ca, "server-3", start)
	for path, data := range map[string][]byte{sf.Cert: next.CertPEM, sf.Key: next.KeyPEM} {
		require.NoError(t, os.WriteFile(path, data, 0o600))
		// Force a different modification time.
		require.NoError(t, os.Chtimes(path, start, start))
	}
	mustConnect(t, server, client, "server-3", "client-2")
}

// secretVolume mimics a kubelet Secret mount, whose files are symlinks through ..data.
type secretVolume struct {
	dir     string
	version int
}

func (v *secretVolume) files() Files {
	return Files{
		Cert: filepath.Join(v.dir, certs.SecretCert),
		Key:  filepath.Join(v.dir, certs.SecretKey),
		CA:   filepath.Join(v.dir, certs.SecretCA),
	}
}

// Replace switches all files atomically by renaming ..data.
func (v *secretVolume) Replace(t *testing.T, leaf, ca *certs.KeyPair) {
	t.Helper()
	must := func(err error) {
		require.NoError(t, err)
	}

	data := filepath.Join(v.dir, "..data")
	next := filepath.Join(v.dir, "..data_tmp")
	before, _ := os.Readlink(data)
	v.version++
	folder := fmt.Sprintf("..version_%d", v.version)
	must(os.Mkdir(filepath.Join(v.dir, folder), 0o755))

	for name, text := range map[string][]byte{
		certs.SecretCert: leaf.CertPEM, certs.SecretKey: leaf.KeyPEM, certs.SecretCA: ca.CertPEM,
	} {
		testutil.WriteFile(t, filepath.Join(v.dir, folder, name), text)
		if before == "" {
			must(os.Symlink(filepath.Join("..data", name), filepath.Join(v.dir, name)))
		}
	}

	must(os.Symlink(folder, next))
	must(os.Rename(next, data))
	if before != "" {
		must(os.RemoveAll(filepath.Join(v.dir, before)))
	}
}

func TestReloadsSecretVolume(t *testing.T) {
	before := newCA(t, "before")
	after := newCA(t, "after")
	var log LogBuffer
	volume := &secretVolume{dir: t.TempDir()}
	volume.Replace(t, newLeaf(t, before, "a-1", start), before)
	conf := open(t, volume.files(), newClock(), &log)
	mustConnect(t, conf, conf, "a-1", "a-1")
	volume.Replace(t, newLeaf(t, before, "a-2", start), before)
	mustConnect(t, conf, conf, "a-2", "a-2")
	volume.Replace(t, newLeaf(t, after, "a-3", start), after)
	mustConnect(t, conf, conf, "a-3", "a-3")
	got := log.String()
	assert.NotContains(t, got, "level=ERROR", "without errors")
	assert.Equal(t, 2, strings.Count(got, "TLS files reloaded"),
		"want each of the two versions loaded once, without errors")
}

func TestReplacesExpiredCertificate(t *testing.T) {
	ca := newCA(t, "ca")
	c := newClock()
	var log LogBuffer
	sf := files(t, newLeaf(t, ca, "server", start.Add(-time.Hour)), ca)
	cf := files(t, newLeaf(t, ca, "client", start), ca)
	server := open(t, sf, c, &log)
	client := open(t, cf, c, &log)
	mustConnect(t, server, client, "server", "client")
	c.advance(23*time.Hour + 30*time.Minute)
	m, _ := connect(t, server, client)
	require.ErrorContains(t, m.client, "has expired", "expired server")

	sf.Replace(t, newLeaf(t, ca, "server-2", start), ca)
	mustConnect(t, server, client, "server-2", "client")
}

func TestBrokenFilesLeaveTheOldCertificate(t *testing.T) {
	ca := newCA(t, "ca")
	other := newCA(t, "other")
	clock := newClock()

	var log LogBuffer
	lastValid := newLeaf(t, ca, "a", start)
	f := files(t, lastValid, ca)
	conf := open(t, f, clock, &log)
	for _, c := range []struct {
		want    string
		breakIt func()
	}{
		{"no PEM data", func() { testutil.WriteFile(t, f.Cert, []byte("half a fi")) }},
		{"does not match", func() { testutil.WriteFile(t, f.Cert, newLeaf(t, ca, "b", start).CertPEM) }},
		{"no such file", func() { testutil.RemoveFile(t, f.Key) }},
		{"is not signed by", func() { f.Replace(t, newLeaf(t, other, "c", start), ca) }},
		{"is not valid before", func() { f.Replace(t, newLeaf(t, ca, "early", start.Add(time.Hour)), ca) }},
	} {
		f.Replace(t, lastValid, ca) // Start from valid files.
		mustConnect(t, conf, conf, "a", "a")
		log.Reset()
		c.breakIt()
		for range 3 {
			mustConnect(t, conf, conf, "a", "a")
		}
		got := log.String()
		assert.Equal(t, 1, strings.Count(got, "level=ERROR"))
		assert.Contains(t, got, c.want)
		assert.Contains(t, got, "keeping the previous certificate")
	}

	log.Reset()
	f.Replace(t, newLeaf(t, ca, "d", start), ca)
	mustConnect(t, conf, conf, "d", "d")

	// A certificate that is installed early is loaded once it becomes valid.
	f.Replace(t, newLeaf(t, ca, "early", start.Add(time.Hour)), ca)
	mustConnect(t, conf, conf, "d", "d")
	clock.advance(time.Hour)
	mustConnect(t, conf, conf, "early", "early")
}

func TestCARotation(t *testing.T) {
	before := newCA(t, "before")
	after := newCA(t, "after")
	c := newClock()
	var log LogBuffer
	af := files(t, newLeaf(t, before, "a-1", start), before)
	bf := files(t, newLeaf(t, before, "b-1", start), before)

	a := open(t, af, c, &log)
	b := open(t, bf, c, &log)
	both := func(aName, bName string) {
		t.Helper()
		mustConnect(t, a, b, aName, bName)
		mustConnect(t, b, a, bName, aName)
	}

	both("a-1", "b-1")
	// Trust both CAs, rotate each certificate, and then remove the old CA.
	trust := append(append([]byte{}, before.CertPEM...), after.CertPEM...)
	testutil.WriteFile(t, af.CA, trust)
	both("a-1", "b-1")
	testutil.WriteFile(t, bf.CA, trust)
	both("a-1", "b-1")
	af.Replace(t, newLeaf(t, after, "a-2", start), before, after)
	both("a-2", "b-1")
	bf.Replace(t, newLeaf(t, after, "b-2", start), after, before)
	both("a-2", "b-2")
	testutil.WriteFile(t, af.CA, after.CertPEM)
	testutil.WriteFile(t, bf.CA, after.CertPEM)
	both("a-2", "b-2")

	stale := open(t, files(t, newLeaf(t, before, "stale", start), before, after), c, &log)
	_, refused := connect(t, a, stale)
	assert.ErrorContains(t, refused, "does not know the CA", "a certificate of the CA that went")
	assert.NotContains(t, log.String(), "level=ERROR", "the change was not smooth")
}

// Concurrent reloads must not race or pair a certificate with the wrong key.
func TestConcurrentReload(t *testing.T) {
	ca := newCA(t, "ca")
	var log LogBuffer
	f := files(t, newLeaf(t, ca, "a", start), ca)

	conf := open(t, f, newClock(), &log)
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for range 10 {
				m, _ := connect(t, conf, conf)
				assert.NoError(t, m.client, "while files change")
			}
		})
	}

	for range 20 {
		f.Replace(t, newLeaf(t, ca, "a", start), ca)
	}
	wg.Wait()
}

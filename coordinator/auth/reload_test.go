package auth

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dptune/dpt/internal/certs"
	"github.com/dptune/dpt/internal/testutil"
)

// mustConnect performs a handshake and checks the name on each side's certificate.
func mustConnect(t *testing.T, server, client *Transport, serverName, clientName string) {
	t.Helper()
	m, _ := connect(t, server, client)
	if m.client != nil {
		t.Fatalf("client: %v (server: %v)", m.client, m.server)
	}
	if got := nameOf(m.clientSaw); got != serverName {
		t.Errorf("the server shows %s, want %s", got, serverName)
	}
	if got := nameOf(m.serverSaw); got != clientName {
		t.Errorf("the client shows %s, want %s", got, clientName)
	}
}

func TestReloadsCertificates(t *testing.T) {
	ca := newCA(t, "ca")
	c := newClock()
	var log LogBuffer
	sf, cf := files(t, newLeaf(t, ca, "server-1", start), ca), files(t, newLeaf(t, ca, "client-1", start), ca)
	server, client := open(t, sf, c, &log), open(t, cf, c, &log)
	kept := client.Client("127.0.0.1", "test") // An existing configuration must also reload.
	mustConnect(t, server, client, "server-1", "client-1")
	if strings.Contains(log.String(), "read again") {
		t.Errorf("files that did not change were read again: %s", &log)
	}

	sf.Replace(t, newLeaf(t, ca, "server-2", start), ca)
	mustConnect(t, server, client, "server-2", "client-1")
	cf.Replace(t, newLeaf(t, ca, "client-2", start), ca)
	mustConnect(t, server, client, "server-2", "client-2")
	if cert, err := kept.GetClientCertificate(nil); err != nil || nameOf(cert.Leaf) != "client-2" {
		t.Errorf("a kept configuration shows %v, %v, want client-2", nameOf(cert.Leaf), err)
	}
	if n := strings.Count(log.String(), `msg="TLS files reloaded"`); n != 2 {
		t.Errorf("%d lines of files read again, want 2: %s", n, &log)
	}

	// Overwrite the files in place, keeping their inodes.
	next := newLeaf(t, ca, "server-3", start)
	for path, data := range map[string][]byte{sf.Cert: next.CertPEM, sf.Key: next.KeyPEM} {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(path, start, start); err != nil { // Force a different modification time.
			t.Fatal(err)
		}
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
		if err != nil {
			t.Fatal(err)
		}
	}
	data, next := filepath.Join(v.dir, "..data"), filepath.Join(v.dir, "..data_tmp")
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
	before, after := newCA(t, "before"), newCA(t, "after")
	var log LogBuffer
	volume := &secretVolume{dir: t.TempDir()}
	volume.Replace(t, newLeaf(t, before, "a-1", start), before)
	conf := open(t, volume.files(), newClock(), &log)
	mustConnect(t, conf, conf, "a-1", "a-1")
	volume.Replace(t, newLeaf(t, before, "a-2", start), before)
	mustConnect(t, conf, conf, "a-2", "a-2")
	volume.Replace(t, newLeaf(t, after, "a-3", start), after)
	mustConnect(t, conf, conf, "a-3", "a-3")
	if got := log.String(); strings.Contains(got, "level=ERROR") || strings.Count(got, "TLS files reloaded") != 2 {
		t.Errorf("want each of the two versions loaded once, without errors: %s", got)
	}
}

func TestReplacesExpiredCertificate(t *testing.T) {
	ca := newCA(t, "ca")
	c := newClock()
	var log LogBuffer
	sf, cf := files(t, newLeaf(t, ca, "server", start.Add(-time.Hour)), ca),
		files(t, newLeaf(t, ca, "client", start), ca)
	server, client := open(t, sf, c, &log), open(t, cf, c, &log)
	mustConnect(t, server, client, "server", "client")
	c.advance(23*time.Hour + 30*time.Minute)
	if m, _ := connect(t, server, client); m.client == nil || !strings.Contains(m.client.Error(), "has expired") {
		t.Fatalf("expired server: %v", m.client)
	}
	sf.Replace(t, newLeaf(t, ca, "server-2", start), ca)
	mustConnect(t, server, client, "server-2", "client")
}

func TestBrokenFilesLeaveTheOldCertificate(t *testing.T) {
	ca, other := newCA(t, "ca"), newCA(t, "other")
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
		if strings.Count(got, "level=ERROR") != 1 || !strings.Contains(got, c.want) ||
			!strings.Contains(got, "keeping the previous certificate") {
			t.Errorf("want one error with %q, got: %s", c.want, got)
		}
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
	before, after := newCA(t, "before"), newCA(t, "after")
	c := newClock()
	var log LogBuffer
	af, bf := files(t, newLeaf(t, before, "a-1", start), before), files(t, newLeaf(t, before, "b-1", start), before)
	a, b := open(t, af, c, &log), open(t, bf, c, &log)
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
	if _, refused := connect(t, a, stale); refused == nil ||
		!strings.Contains(refused.Error(), "does not know the CA") {
		t.Errorf("a certificate of the CA that went: %v", refused)
	}
	if strings.Contains(log.String(), "level=ERROR") {
		t.Errorf("the change was not smooth: %s", &log)
	}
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
				if m, _ := connect(t, conf, conf); m.client != nil {
					t.Errorf("while files change: %v", m.client)
				}
			}
		})
	}
	for range 20 {
		f.Replace(t, newLeaf(t, ca, "a", start), ca)
	}
	wg.Wait()
}

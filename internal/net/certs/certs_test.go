package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

var now = time.Date(2030, 5, 6, 7, 8, 9, 0, time.UTC)

func request(dir string, leaves ...[]string) Request {
	return Request{
		Dir: dir, Leaves: leaves, CAFor: 100 * time.Hour, LeafFor: 10 * time.Hour, Now: now, CAName: "test CA",
	}
}

func mustMake(t *testing.T, r Request) []File {
	t.Helper()
	files, err := Make(r)
	require.NoError(t, err)
	return files
}

func TestMadeCertificatesVerify(t *testing.T) {
	usersMask := syscall.Umask(0) // The modes below must not depend on it.
	defer syscall.Umask(usersMask)

	dir := filepath.Join(t.TempDir(), "certs")
	files := mustMake(t,
		request(dir, []string{"a.example", "10.0.0.1"}, []string{"2001:db8::7"}, []string{"*.b.example"}))
	assert.Len(t, files, 8, "want the CA's two and two for each of three machines")

	for _, f := range files {
		info, err := os.Stat(f.Path)
		require.NoError(t, err)
		want := fs.FileMode(0o644)
		if strings.HasSuffix(f.Path, "-key.pem") {
			want = 0o600
		}
		assert.Equal(t, want, info.Mode().Perm(), f.Path)
		assert.Falsef(t, f.Kept, "%s; kept %v", f.Path, f.Kept)
	}

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(testutil.ReadFile(t, dir, CAFile))
	for _, test := range []struct {
		file      string
		good, bad []string
	}{
		{"a.example", []string{"a.example", "10.0.0.1", "localhost", "127.0.0.1", "::1"},
			[]string{"b.example", "10.0.0.2"}},
		{"2001:db8::7", []string{"2001:db8::7", "127.0.0.1"}, []string{"a.example"}},
		{"*.b.example", []string{"x.b.example"}, []string{"b.example"}},
	} {
		certFile, keyFile := LeafFiles(test.file)
		pair, err := tls.X509KeyPair(testutil.ReadFile(t, dir, certFile), testutil.ReadFile(t, dir, keyFile))
		require.NoError(t, err, test.file)
		for _, use := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
			for _, host := range slices.Concat(test.good, test.bad) {
				_, err := pair.Leaf.Verify(x509.VerifyOptions{
					Roots: roots, CurrentTime: now, DNSName: host, KeyUsages: []x509.ExtKeyUsage{use},
				})
				want := slices.Contains(test.good, host)
				assert.Equalf(t, want, err == nil,
					"%s as %s, usage %v: %v, want accepted: %v", test.file, host, use, err, want)
			}
		}

		for at, want := range map[time.Duration]bool{
			-Skew - time.Second: false, -Skew: true, 10 * time.Hour: true, 10*time.Hour + time.Second: false,
		} {
			_, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now.Add(at)})
			assert.Equalf(t, want, err == nil, "%s at %v: %v, want valid: %v", test.file, at, err, want)
		}
	}
}

func TestAuthorityIsKept(t *testing.T) {
	dir := t.TempDir()
	mustMake(t, request(dir, []string{"a"}))
	ca := testutil.ReadFile(t, dir, CAFile)
	key := testutil.ReadFile(t, dir, CAKeyFile)
	a := testutil.ReadFile(t, dir, "a.pem")

	r := request(dir, []string{"a"}, []string{"b"})
	_, err := Make(r)
	assert.ErrorContains(t, err, "a.pem: file already exists", "second time without force")

	_, err = os.Stat(filepath.Join(dir, "b.pem"))
	assert.Error(t, err, "a refused request has written a file")

	r.Force = true
	r.LeafFor = 1000 * time.Hour
	files := mustMake(t, r)
	assert.True(t, files[0].Kept, "the CA was not kept")
	assert.Equal(t, ca, testutil.ReadFile(t, dir, CAFile), "the CA was not kept")
	assert.Equal(t, key, testutil.ReadFile(t, dir, CAKeyFile), "the CA was not kept")
	assert.False(t, bytes.Equal(testutil.ReadFile(t, dir, "a.pem"), a), "the leaf was not replaced by force")

	pair, err := tls.X509KeyPair(testutil.ReadFile(t, dir, "a.pem"), testutil.ReadFile(t, dir, "a-key.pem"))
	require.NoError(t, err)
	want := now.Add(100 * time.Hour)
	assert.Truef(t, pair.Leaf.NotAfter.Equal(want),
		"a leaf that would outlive its CA is valid until %v, want %v", pair.Leaf.NotAfter, want)

	// During a CA rotation, the key determines which CA signs.
	next := t.TempDir()
	mustMake(t, request(next, []string{"a"}))
	testutil.WriteFile(t, filepath.Join(dir, CAFile), slices.Concat(testutil.ReadFile(t, next, CAFile), ca))
	mustMake(t, r)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	pair,
		err = tls.X509KeyPair(testutil.ReadFile(t, dir, "a.pem"), testutil.ReadFile(t, dir, "a-key.pem"))
	require.NoError(t, err)
	_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now})
	assert.NoError(t, err, "signed by the other CA")
}

func TestMakeRefuses(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(t *testing.T, r *Request)
		want   string
	}{
		{"no CA key", func(t *testing.T, r *Request) { testutil.RemoveFile(t, r.Dir, CAKeyFile) }, "without its key"},
		{"no CA certificate", func(t *testing.T, r *Request) { testutil.RemoveFile(t, r.Dir, CAFile) },
			"without its certificate"},
		{"expired CA", func(_ *testing.T, r *Request) { r.Now = now.Add(100 * time.Hour) },
			"expired 2030-05-10T11:08:09Z"},
		{"another CA's key", func(t *testing.T, r *Request) {
			other := request(t.TempDir(), []string{"x"})
			mustMake(t, other)
			testutil.WriteFile(t, filepath.Join(r.Dir, CAKeyFile), testutil.ReadFile(t, other.Dir, CAKeyFile))
		}, "no CA certificate matches the key"},
		{"not a key", func(t *testing.T, r *Request) {
			testutil.WriteFile(t, filepath.Join(r.Dir, CAKeyFile), testutil.ReadFile(t, r.Dir, CAFile))
		}, `no PEM block "PRIVATE KEY"`},
		{"the CA's name", func(_ *testing.T, r *Request) { r.Leaves = [][]string{{"ca"}} },
			"the file ca.pem of ca conflicts with that of the CA"},
		{"a name twice", func(_ *testing.T, r *Request) { r.Leaves = [][]string{{"x"}, {"y"}, {"x"}} },
			"the file x.pem of x conflicts with that of x"},
		{"a name that is another's key file",
			func(_ *testing.T, r *Request) { r.Leaves = [][]string{{"x"}, {"x-key"}} }, "x-key.pem of x-key"},
		{"a bad host", func(_ *testing.T, r *Request) { r.Leaves = [][]string{{"x", "b c"}} }, `host "b c"`},
	} {
		r := request(t.TempDir(), []string{"a"})
		mustMake(t, r)
		r.Leaves = [][]string{{"z"}}
		test.change(t, &r)
		_, err := Make(r)
		assert.ErrorContains(t, err, test.want, test.name)

		_, err = os.Stat(filepath.Join(r.Dir, "z.pem"))
		assert.Errorf(t, err, "%s: a refused request has written a file", test.name)
	}
}

func TestCheckHost(t *testing.T) {
	for _, h := range []string{"a", "a-b.c_d.Example9", "10.0.0.1", "::1", "*.a.b", strings.Repeat("a", 63) + ".b"} {
		assert.NoErrorf(t, CheckHost(h), "%q", h)
	}
	for _, h := range []string{
		"", ".", "a.", ".a", "a..b", "-a", "a b", "a/b", "..", "a:7070", "[::1]:1", "*", "*.", "a.*.b", "ä", "a\n",
		strings.Repeat("a", 64), strings.Repeat("a.", 127),
	} {
		assert.Errorf(t, CheckHost(h), "%q is accepted", h)
	}
}

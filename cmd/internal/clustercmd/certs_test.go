package clustercmd

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/internal/testutil"
)

func TestCerts(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "certs")
	out := cmdtest.MustRun(t, nil, "certs", "--out", dir, "trainer.example,10.0.0.1", "10.0.0.2", "--days", "7")
	for _, file := range []string{
		"ca.pem: CA ", "ca-key.pem: key of the CA ",
		"trainer.example.pem: certificate for trainer.example, 10.0.0.1 as worker, valid until ",
		"trainer.example-key.pem: key ", "10.0.0.2.pem: certificate ", "10.0.0.2-key.pem: key ",
	} {
		if !strings.Contains(out, "wrote "+filepath.Join(dir, file)) {
			t.Errorf("the output lacks %q:\n%s", file, out)
		}
	}
	if n := strings.Count(out, "\n"); n != 6 {
		t.Errorf("%d lines of output, want one per file", n)
	}
	if out := cmdtest.MustRun(t, nil, "certs", "--out", dir, "b"); !strings.HasPrefix(out,
		"kept "+filepath.Join(dir, "ca.pem")) {
		t.Errorf("a second machine does not keep the CA:\n%s", out)
	}
	code, _, errs := cmdtest.Run(t, nil, "certs", "--out", dir, "b")
	if code != 1 || !strings.Contains(errs, "b.pem: file already exists; use --force") {
		t.Errorf("again: exit %d, stderr %q", code, errs)
	}
	cmdtest.MustRun(t, nil, "certs", "--out", dir, "b", "--force")
}

// The directories must hold no extra files, because kubectl create secret --from-file includes them
// all.
func TestCertsForSecrets(t *testing.T) {
	dir := t.TempDir()
	hosts := []string{"certs", "--out", dir, "--secrets", "dpt-coord", "*.dpt-worker"}
	cmdtest.MustRun(t, nil, hosts...)
	for folder, files := range map[string]string{"dpt-coord": "dpt-coord", "_.dpt-worker": "_.dpt-worker"} {
		entries, err := os.ReadDir(filepath.Join(dir, folder))
		if err != nil {
			t.Fatal(err)
		}
		same := map[string]string{"ca.crt": "ca.pem", "tls.crt": files + ".pem", "tls.key": files + "-key.pem"}
		for _, e := range entries {
			if !bytes.Equal(testutil.ReadFile(t, dir, folder, e.Name()), testutil.ReadFile(t, dir, same[e.Name()])) {
				t.Errorf("%s/%s differs from %s", folder, e.Name(), same[e.Name()])
			}
		}
		if len(entries) != len(same) {
			t.Errorf("%s holds %v, want the files of a Secret alone", folder, entries)
		}
	}
	if code, _, errs := cmdtest.Run(t, nil, hosts...); code != 1 || !strings.Contains(errs, "use --force") {
		t.Errorf("again: exit %d, stderr %q", code, errs)
	}
	cmdtest.MustRun(t, nil, append(hosts, "--force")...)
}

package outputs

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestAnnounce(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "runs", "cb")
	check := func(when string, want ...string) {
		t.Helper()
		if found, err := Announced(dir); err != nil || !slices.Equal(found, want) {
			t.Errorf("%s: found %q and error %v, want %q", when, found, err, want)
		}
	}
	check("without a directory")
	withdraw, err := Announce(dir, []string{"127.0.0.1:1"})
	if err != nil {
		t.Fatal(err)
	}
	check("while a coordinator runs", "127.0.0.1:1")
	withdrawNext, err := Announce(dir, []string{"127.0.0.1:2", "127.0.0.1:3"})
	if err != nil {
		t.Fatal(err)
	}
	withdraw()
	check("after the next has begun", "127.0.0.1:2", "127.0.0.1:3")
	left, err := os.ReadFile(filepath.Join(dir, announcementName))
	if err != nil {
		t.Fatal(err)
	}
	withdrawNext()
	check("afterwards")
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("left behind: %v, %v", entries, err)
	}
	if err := os.WriteFile(filepath.Join(dir, announcementName), left, 0o600); err != nil {
		t.Fatal(err)
	}
	check("after a process was killed")
}

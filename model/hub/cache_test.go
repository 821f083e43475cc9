package hub

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/dptune/dpt/internal/testutil"
)

func TestCorruptFileIsNotCached(t *testing.T) {
	c, r := &Client{Cache: t.TempDir(), Offline: true}, Repo{Kind: Models, Name: "org/t5"}
	dir, blob := c.snapshot(r, "commit"), fmt.Sprintf("%s/%x", c.Cache, sha256.Sum256([]byte("good")))
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.Symlink(blob, dir+"/file")); err != nil {
		t.Fatal(err)
	}
	for _, content := range []string{"good", "evil"} {
		testutil.WriteFile(t, blob, []byte(content))
		if _, err := c.Fetch(t.Context(), r, "commit", []string{"file"}); (err == nil) != (content == "good") {
			t.Errorf("%s content: got %v", content, err)
		}
	}
}

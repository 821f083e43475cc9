package traincmd

import (
	"slices"
	"testing"
)

func TestDefaultRoots(t *testing.T) {
	dir := t.TempDir()
	for cwd, want := range map[string][]string{dir: {dir}, "/": {}} {
		t.Chdir(cwd)
		if got := defaultRoots(true); got == nil || !slices.Equal(got, want) {
			t.Errorf("in %s: got %#v, want %q", cwd, got, want)
		}
	}
}

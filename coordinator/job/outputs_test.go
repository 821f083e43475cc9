package job

import "testing"

func TestIsOutput(t *testing.T) {
	for name, want := range map[string]bool{
		"job.json": true, "adapter/README.md": true,
		".bashrc": false, "Makefile": false, "state/raft.db": false, "model/../x": false, "model/.git/config": false,
	} {
		if got := IsOutput(name); got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

package job

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestIsOutput(t *testing.T) {
	for name, want := range map[string]bool{
		"job.json": true, "adapter/README.md": true,
		".bashrc": false, "Makefile": false, "state/raft.db": false, "model/../x": false, "model/.git/config": false,
	} {
		assert.Equal(t, want, IsOutput(name), name)
	}
}

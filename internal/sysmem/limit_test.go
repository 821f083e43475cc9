package sysmem

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestCheck(t *testing.T) {
	assert.NoError(t, Check(minLimit), "the guaranteed minimum was rejected")
	assert.Error(t, Check(-1), "an overflowed size was accepted")

	if runtime.GOOS == "linux" || runtime.GOOS == "darwin" {
		assert.Error(t, Check(1<<60), "an exbibyte was accepted")
	}
}

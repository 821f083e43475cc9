package sysmem

import (
	"runtime"
	"testing"
)

func TestCheck(t *testing.T) {
	if err := Check(minLimit); err != nil {
		t.Errorf("the guaranteed minimum was rejected: %v", err)
	}
	if Check(-1) == nil {
		t.Error("an overflowed size was accepted")
	}
	if runtime.GOOS == "linux" && Check(1<<60) == nil {
		t.Error("an exbibyte was accepted")
	}
}

package fault

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
)

type marked struct{ error }

func (marked) Permanent() bool { return true }
func (m marked) Unwrap() error { return m.error }

func TestPermanent(t *testing.T) {
	assert.NoError(t, Permanent(nil))
	assert.ErrorIs(t, Permanent(assert.AnError), assert.AnError)
	assert.True(t, IsPermanent(Permanent(assert.AnError)))
	assert.False(t, IsPermanent(Permanent(syscall.EIO)))
}

func TestIsPermanent(t *testing.T) {
	open := func(errno syscall.Errno) error { return &fs.PathError{Op: "open", Path: "data", Err: errno} }
	for name, c := range map[string]struct {
		err  error
		want bool
	}{
		"an unknown error":     {errors.New("unknown"), false},
		"invalid content":      {fmt.Errorf("load: %w", marked{errors.New("invalid")}), true},
		"a missing file":       {marked{open(syscall.ENOENT)}, true},
		"a dropped mount":      {marked{open(syscall.ENOTCONN)}, false},
		"a second cause":       {marked{errors.Join(open(syscall.ENOENT), open(syscall.EIO))}, false},
		"an unmarked bad path": {open(syscall.ENOENT), false},
	} {
		assert.Equal(t, c.want, IsPermanent(c.err), name)
	}
}

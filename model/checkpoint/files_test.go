package checkpoint

import (
	"io/fs"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/internal/fsutil"
)

// swappedFS simulates files that are replaced between a call to Stat and one to Open.
type swappedFS struct{ before, after fstest.MapFS }

func (s swappedFS) Stat(name string) (fs.FileInfo, error) { return s.before.Stat(name) }
func (s swappedFS) Open(name string) (fs.File, error)     { return s.after.Open(name) }

func TestSwappedConfigIsBounded(t *testing.T) {
	_, err := ReadConfigFiles(swappedFS{
		before: fstest.MapFS{configFile: {Data: []byte("{}")}},
		after:  fstest.MapFS{configFile: {Data: make([]byte, maxConfig+1)}},
	})
	assert.ErrorIs(t, err, fsutil.ErrTooLarge)
}

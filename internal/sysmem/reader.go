package sysmem

import (
	"fmt"
	"io"

	"github.com/dptune/dpt/internal/redact"
)

// LimitReader bounds what comes out of a compressed file by the memory that is free now, so that a
// small file that unpacks to a huge one ends with an error.
func LimitReader(r io.Reader) io.Reader { return &limitedReader{r: r, limit: Limit()} }

type limitedReader struct {
	r        io.Reader
	n, limit int64
}

// Read implements io.Reader.
func (u *limitedReader) Read(p []byte) (int, error) {
	n, err := u.r.Read(p)
	if u.n += int64(n); u.n > u.limit {
		return 0, redact.SafeError(fmt.Sprintf("it holds more than %.1f GB when unpacked, want at most the memory that is free",
			float64(u.limit)/1e9))
	}
	return n, err
}

package sysmem

import (
	"fmt"
	"io"
)

// LimitReader returns a reader that fails after Limit bytes, which protects against decompression
// bombs.
func LimitReader(r io.Reader) io.Reader { return &limitedReader{r: r, limit: Limit()} }

type limitedReader struct {
	r        io.Reader
	n, limit int64
}

// Read implements io.Reader.
func (u *limitedReader) Read(p []byte) (int, error) {
	n, err := u.r.Read(p)
	u.n += int64(n)
	if u.n > u.limit {
		return 0, fmt.Errorf("the decompressed size exceeds the %.1f GB of available memory",
			float64(u.limit)/1e9)
	}
	return n, err
}

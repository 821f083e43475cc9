package progress

import (
	"fmt"
	"io"
	"log/slog"
	"path"
	"time"

	"github.com/dptune/dpt/internal/format"
)

// Files reports files that come over a network: on a line of a terminal each, elsewhere by log
// lines. One goroutine at a time calls its methods.
type Files struct {
	W      io.Writer
	Logger *slog.Logger

	file  string // that comes now
	line  *Line  // nil without a terminal
	since time.Time
}

const (
	drawInterval = 100 * time.Millisecond
	fileInterval = 5 * time.Second
)

// Report says how many bytes of a file are there.
func (f *Files) Report(file string, there, size int64) {
	interval := fileInterval
	if f.file != file {
		f.Stop()
		f.file, f.line = file, NewLine(f.W)
		interval = 0
	} else if f.line != nil {
		interval = drawInterval
	}
	if time.Since(f.since) < interval && there < size {
		return
	}
	f.since = time.Now()
	if f.line == nil {
		f.Logger.Info("fetching", "file", file, "there", format.Bytes(there), "of", format.Bytes(size))
		return
	}
	f.line.Draw(there, size, path.Base(file), fmt.Sprintf("%s of %s", format.Bytes(there), format.Bytes(size)))
}

// Stop ends the line of the last file.
func (f *Files) Stop() {
	f.line.Stop()
	f.line = nil
}

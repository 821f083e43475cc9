package download

import (
	"context"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	"github.com/dptune/dpt/internal/format"
)

// Source opens the content of a file from an offset on. Fetch calls it again after a stream that
// breaks off, with the offset that it has come to. Reads end when ctx does. An error is temporary
// unless it is a *FinalError.
type Source func(ctx context.Context, offset int64) (io.ReadCloser, error)

// Options of Fetch. The zero value has sensible ones.
type Options struct {
	// Progress is called as bytes come, with how many are there; a transfer that goes on begins
	// with those of before.
	Progress func(there int64)
	// Logger learns what the transfer waits for; nil logs nothing.
	Logger *slog.Logger
	// Attempts in a row that bring nothing end the transfer; 0 is 6.
	Attempts int
	// Pause is the wait after the first such attempt, and doubles with each; 0 is a second.
	Pause time.Duration
	// Silence is how long a source may bring nothing before it is asked again; 0 is 30 seconds.
	Silence time.Duration
	// Volatile leaves it to the system when the file reaches the disk: after a power cut it may
	// have other bytes. It is for files that are checked before each use.
	Volatile bool
}

// incomplete is the suffix of a file that has not come whole. Hugging Face's cache has the same.
const incomplete = ".incomplete"

// maxPause bounds the wait between two attempts.
const maxPause = 30 * time.Second

// Fetch brings a file to path, whose directory must exist. It returns at once if the file is there
// with the right bytes, and replaces it if it has others.
//
// The error is a *SpaceError if the disk has no room, a *ContentError if the source gives other
// bytes, the source's *FinalError, the last of several errors that followed one another, or the
// cause of ctx. After the last two, the next Fetch goes on where this one has stopped.
func Fetch(ctx context.Context, path string, file File, from Source, o Options) error {
	if err := fetch(ctx, path, file, from, o); err != nil {
		return fmt.Errorf("fetch %s: %w", path, err)
	}
	return nil
}

func fetch(ctx context.Context, path string, file File, from Source, o Options) error {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if there, err := file.Is(path); there || err != nil {
		return err
	}
	f, err := Lock(ctx, path+incomplete, false, func() {
		o.Logger.Info("another process fetches this file: waiting for it", "file", path)
	})
	if err != nil {
		return err
	}
	t := &transfer{Options: o, path: path, want: file, from: from, file: f}
	err = t.run(ctx)
	if err != nil && t.there == 0 {
		err = errors.Join(err, t.drop())
	}
	return errors.Join(err, f.Close())
}

// transfer is one call of Fetch that has locked its file.
type transfer struct {
	Options
	path string // that the file gets once it is whole
	want File
	from Source

	file  *os.File  // at path + incomplete
	hash  hash.Hash // over the bytes there
	there int64     // bytes of the file that have come and are written
}

func (t *transfer) run(ctx context.Context) error {
	// Whoever had the lock before may have finished.
	if there, err := t.want.Is(t.path); err != nil {
		return err
	} else if there {
		return t.drop()
	}
	if err := t.resume(); err != nil {
		return err
	}
	resumed := t.there > 0
	for {
		if err := checkSpace(t.path, t.want.Size-t.there); err != nil {
			return errors.Join(err, t.drop())
		}
		if err := t.receive(ctx); err != nil {
			return err
		}
		err := t.want.mismatch(t.hash.Sum(nil))
		if err == nil {
			break
		}
		if !resumed {
			return errors.Join(err, t.drop())
		}
		// What an earlier transfer has left may be at fault: begin again.
		t.Logger.Warn("what was there of a file is damaged: fetching all of it", "file", t.path)
		resumed = false
		if err := t.restart(); err != nil {
			return err
		}
	}
	return t.publish()
}

// resume takes over what an earlier transfer has left.
func (t *transfer) resume() error {
	t.hash = t.want.hash()
	n, err := t.file.Seek(0, io.SeekEnd)
	if err == nil && len(t.want.Sum) > 0 && n <= t.want.Size {
		if _, err = t.file.Seek(0, io.SeekStart); err == nil {
			n, err = io.Copy(t.hash, t.file)
		}
	}
	if err != nil {
		return err
	}
	if n > t.want.Size {
		return t.restart()
	}
	t.there = n
	return nil
}

// restart empties the file.
func (t *transfer) restart() error {
	t.hash, t.there = t.want.hash(), 0
	if err := t.file.Truncate(0); err != nil {
		return err
	}
	_, err := t.file.Seek(0, io.SeekStart)
	return err
}

// receive asks the source until the file has its size.
func (t *transfer) receive(ctx context.Context) error {
	t.report()
	attempts, pause := t.Attempts, t.Pause
	if attempts == 0 {
		attempts = 6
	}
	if pause == 0 {
		pause = time.Second
	}
	wait, failures := pause, 0
	for t.there < t.want.Size {
		before := t.there
		err := t.attempt(ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		var content *ContentError
		var full *SpaceError
		if errors.As(err, &content) || errors.As(err, &full) {
			return errors.Join(err, t.drop())
		}
		if _, final := errors.AsType[*FinalError](err); final {
			return err
		}
		if err == nil {
			continue
		}

		// Wait, longer each time that nothing has come.
		if t.there > before {
			wait, failures = pause, 0
		}
		if failures++; failures >= attempts {
			return fmt.Errorf("%w (after %d attempts, with %s of %s there)",
				err, failures, format.Bytes(t.there), format.Bytes(t.want.Size))
		}
		now := wait
		if later, ok := errors.AsType[*LaterError](err); ok {
			now = max(now, later.After)
		}
		t.Logger.Warn("a transfer broke off, and goes on", "file", t.path, "after", now.Round(time.Millisecond),
			"there", format.Bytes(t.there), "of", format.Bytes(t.want.Size), "reason", err)
		select {
		case <-time.After(now):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		wait = min(2*wait, maxPause)
	}
	return nil
}

// attempt asks the source once. It returns nil when the file has its size.
func (t *transfer) attempt(ctx context.Context) error {
	silence := t.Silence
	if silence == 0 {
		silence = 30 * time.Second
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watch := time.AfterFunc(silence, func() { cancel(fmt.Errorf("nothing came for %v", silence)) })
	defer watch.Stop()
	r, err := t.from(ctx, t.there)
	if err == nil {
		err = errors.Join(t.copy(watchedReader{r, watch, silence}), r.Close())
	}
	if err != nil && context.Cause(ctx) != nil {
		return context.Cause(ctx)
	}
	return err
}

// watchedReader lets a timer run during reads alone: to write may take long, too.
type watchedReader struct {
	io.Reader
	timer *time.Timer
	most  time.Duration // of a read
}

func (w watchedReader) Read(p []byte) (int, error) {
	w.timer.Reset(w.most)
	defer w.timer.Stop()
	return w.Reader.Read(p)
}

// copy reads to the end of the file.
func (t *transfer) copy(r io.Reader) error {
	buf := make([]byte, 1<<20)
	for {
		n, err := r.Read(buf)
		if total := t.there + int64(n); total > t.want.Size {
			return &ContentError{Text: fmt.Sprintf("%d bytes and more, want %d", total, t.want.Size)}
		}
		if n > 0 {
			if err := t.write(buf[:n]); err != nil {
				return err
			}
		}
		switch {
		case err == io.EOF && t.there < t.want.Size:
			return fmt.Errorf("the transfer ends after %d bytes, want %d: %w",
				t.there, t.want.Size, io.ErrUnexpectedEOF)
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		}
	}
}

func (t *transfer) write(p []byte) error {
	n, err := t.file.Write(p)
	t.hash.Write(p[:n])
	t.there += int64(n)
	if err != nil {
		return &FinalError{spaceError(err, t.path, t.want.Size-t.there)}
	}
	t.report()
	return nil
}

func (t *transfer) report() {
	if t.Progress != nil {
		t.Progress(t.there)
	}
}

// drop removes what has come.
func (t *transfer) drop() error {
	t.there = 0
	if err := os.Remove(t.file.Name()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// publish gives the file its name.
func (t *transfer) publish() error {
	if !t.Volatile {
		if err := t.file.Sync(); err != nil {
			return errors.Join(spaceError(err, t.path, 0), t.drop())
		}
	}
	if err := os.Rename(t.file.Name(), t.path); err != nil {
		return err
	}
	if t.Volatile {
		return nil
	}
	return syncDir(filepath.Dir(t.path))
}

// syncDir makes a rename in dir durable, as far as the system can.
func syncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	if err := d.Sync(); err != nil && !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, syscall.EINVAL) {
		return errors.Join(err, d.Close())
	}
	return d.Close()
}

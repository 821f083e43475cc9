package outputs

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
)

// The log keeps the metrics of only the latest steps. A replica that has missed earlier ones, as during a
// reboot, copies their lines from the others.

// fillInterval is the time between attempts while no replica has the lines. Each one reads their files.
const fillInterval = 10 * time.Minute

// fillGaps adds the lines that metrics.jsonl lacks and the log cannot supply, as far as other replicas have them.
func (r *recorder) fillGaps(ctx context.Context, s jobState) error {
	w := r.writer
	through := w.last
	if len(s.recent) > 0 {
		through = max(through, s.recent[0].Step-1)
	}
	due := through > w.last || s.status != fsm.Running || !time.Now().Before(r.nextFill)
	if w.lines == int64(through) || !due {
		return nil
	}

	for other := range r.opts.PeerFiles(ctx, "metrics.jsonl") {
		if err := w.merge(other, through); err != nil {
			return err
		}
		r.evaluations = -1 // The trackers may have been reset.
		if w.lines == int64(through) {
			return nil
		}
	}
	r.nextFill = time.Now().Add(fillInterval)
	return nil
}

var errNothingNew = errors.New("no line was added")

// merge adds the lines of another metrics.jsonl that are missing up to a step. It replaces the file at once,
// so that neither a reader nor a crash finds fewer lines than before.
func (w *writer) merge(other io.Reader, through ids.Step) error {
	var firstAdded ids.Step
	path := w.metrics.Name()
	err := fsutil.WriteAtomic(path, func(to io.Writer) (err error) {
		firstAdded, err = mergeLines(to, io.NewSectionReader(w.metrics, 0, w.size), other, through)
		return err
	})
	if errors.Is(err, errNothingNew) {
		return nil
	} else if err != nil {
		return err
	}

	file, err := owned.OpenInPlace(path, 0o644)
	if err != nil {
		return fmt.Errorf("output directory: %w", err)
	}
	held, err := lock(path)
	err = errors.Join(err, w.metrics.Close(), w.lock.Close())
	w.metrics = file
	w.lock = held
	if err != nil {
		return fmt.Errorf("output directory %s: %w", w.dir, err)
	}

	w.trackers.forgetSteps()
	if _, err := w.trackers.resetIfAhead(int64(firstAdded) - 1); err != nil {
		return err
	}
	return w.readLines(through)
}

// mergeLines writes the lines of own, and between them those of other up to a step. It returns the first
// step that only other has, or errNothingNew. An error of other just ends its lines.
func mergeLines(to io.Writer, own, other io.Reader, through ids.Step) (firstAdded ids.Step, _ error) {
	ours, theirs := newLineCursor(own), newLineCursor(other)
	for step := ids.Step(1); step <= through; step++ {
		line := ours.find(step)
		if line == nil {
			line = theirs.find(step)
			if line != nil && firstAdded == 0 {
				firstAdded = step
			}
		}
		if _, err := to.Write(line); err != nil {
			return 0, err
		}
	}

	if ours.err != nil && !errors.Is(ours.err, io.EOF) {
		return 0, ours.err
	}
	if firstAdded == 0 {
		return 0, errNothingNew
	}
	return firstAdded, nil
}

// lineCursor moves forward through a metrics.jsonl.
type lineCursor struct {
	reader *bufio.Reader
	line   []byte
	step   ids.Step // The step of line.
	err    error    // Why there are no more lines.
}

func newLineCursor(r io.Reader) *lineCursor { return &lineCursor{reader: bufio.NewReader(r)} }

// find returns the line of a step, or nil. The steps of successive calls must increase.
func (c *lineCursor) find(step ids.Step) []byte {
	for c.step < step && c.err == nil {
		var l StepLine
		c.line, c.err = c.reader.ReadBytes('\n')
		if c.err == nil {
			c.err = json.Unmarshal(c.line, &l)
		}
		c.step = l.Step
	}
	if c.step != step || c.err != nil {
		return nil
	}
	return c.line
}

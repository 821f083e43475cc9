package rows

import (
	"errors"
	"io"
	"iter"

	"github.com/dptune/dpt/internal/panics"
	"github.com/dptune/dpt/internal/stage"
)

// Result holds the results of a [Reader]'s methods for one row.
type Result struct {
	Row Object
	At  string
	Err error
}

// Rows are read ahead in batches of about batchBytes. A row counts as at least minRowBytes.
const batchBytes, minRowBytes = 256 << 10, 256

// ReadAhead returns the rows of r, which another goroutine reads and decodes while the caller uses
// earlier ones. They end before io.EOF, or with the first error other than [ErrHeader].
func ReadAhead(r Reader) iter.Seq[Result] {
	return func(yield func(Result) bool) {
		batches := make(chan []Result, 2)
		stop := make(chan struct{})
		var panicked error
		go func() {
			defer close(batches)
			panicked = panics.Catch(func() error {
				sendBatches(r, batches, stop)
				return nil
			})
		}()
		defer func() {
			close(stop)
			for range batches { // The caller may close the file once the goroutine has ended.
			}
		}()

		for batch := range batches {
			for _, result := range batch {
				if !yield(result) {
					return
				}
			}
		}
		if panicked != nil {
			panic(panicked)
		}
	}
}

func sendBatches(r Reader, batches chan<- []Result, stop <-chan struct{}) {
	for more := true; more; {
		var batch []Result
		batch, more = readBatch(r)
		stage.Advance()
		select {
		case batches <- batch:
		case <-stop:
			return
		}
	}
}

func readBatch(r Reader) (batch []Result, more bool) {
	for size := 0; size < batchBytes; size += minRowBytes {
		row, err := r.Next()
		if errors.Is(err, io.EOF) {
			return batch, false
		}
		batch = append(batch, Result{row, r.At(), err})
		if err != nil && !errors.Is(err, ErrHeader) {
			return batch, false
		}

		for _, value := range row.Fields {
			size += len(value)
		}
	}
	return batch, true
}

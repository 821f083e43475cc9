package modelfiles

import (
	"slices"
	"sync"
)

// fifoSemaphore is a counting semaphore that serves waiters in arrival order and reports their
// position.
type fifoSemaphore struct {
	mu      sync.Mutex
	free    int
	waiting []chan struct{}
}

func newLine(turns int) *fifoSemaphore { return &fifoSemaphore{free: turns} }

// enter requests a slot and returns a channel that is closed when it is granted. leave releases the
// slot or withdraws the request, and is idempotent.
func (l *fifoSemaphore) enter() (turn chan struct{}, leave func()) {
	turn = make(chan struct{})
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.free > 0 {
		l.free--
		close(turn)
	} else {
		l.waiting = append(l.waiting, turn)
	}
	return turn, sync.OnceFunc(func() { l.leave(turn) })
}

func (l *fifoSemaphore) leave(turn chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if i := slices.Index(l.waiting, turn); i >= 0 {
		l.waiting = slices.Delete(l.waiting, i, i+1)
		return
	}
	if len(l.waiting) == 0 {
		l.free++
		return
	}

	close(l.waiting[0])
	l.waiting = l.waiting[1:]
}

// ahead returns a waiter's position in the queue.
func (l *fifoSemaphore) ahead(turn chan struct{}) int32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return int32(slices.Index(l.waiting, turn) + 1)
}

package coordinator

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
)

const (
	// boardInterval is the time between two looks at the workers for the board.
	boardInterval = 500 * time.Millisecond
	// maxEvents bounds the events that a board keeps.
	maxEvents = 1024
)

// board is where a leader puts up what it knows of its workers, for those who look on. The
// controller writes; any goroutine reads. Nobody changes what is on it.
type board struct {
	mu      sync.Mutex
	cluster *coordpb.Cluster        // nil while this replica does not lead
	events  []*coordpb.ClusterEvent // oldest first, each later than the one before
	traces  []*coordpb.StepTrace    // of steps that this replica has led, oldest first, each once
}

// show puts up another cluster.
func (b *board) show(cluster *coordpb.Cluster) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cluster = cluster
}

// clear takes down what only a leader knows. The events stay: they are history.
func (b *board) clear() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cluster, b.traces = nil, nil
}

// add puts up an event that happens now.
func (b *board) add(e *coordpb.ClusterEvent) {
	b.mu.Lock()
	defer b.mu.Unlock()
	e.Time = time.Now().UnixNano()
	if n := len(b.events); n > 0 {
		e.Time = max(e.Time, b.events[n-1].Time+1)
	}
	b.events = append(b.events[max(0, len(b.events)+1-maxEvents):len(b.events):len(b.events)], e)
}

// read is the cluster, and the events after a time in Unix nanoseconds.
func (b *board) read(after int64) (*coordpb.Cluster, []*coordpb.ClusterEvent) {
	b.mu.Lock()
	defer b.mu.Unlock()
	at := len(b.events)
	for at > 0 && b.events[at-1].Time > after {
		at--
	}
	return b.cluster, b.events[at:]
}

// note puts an event on the board. s is nil where the event is one of a generation.
func (c *controller) note(kind string, s *session, reason string) {
	if c.board == nil {
		return
	}
	status := c.node.Status()
	e := &coordpb.ClusterEvent{
		Kind:       kind,
		Job:        c.jobID,
		Step:       int64(status.Step),
		Generation: uint64(status.Generation),
		Reason:     reason,
		Workers:    int32(len(c.roster.ready)),
	}
	if s != nil {
		e.Worker, e.Host = s.id, s.host
	} else if c.gen != nil {
		e.Workers = int32(len(c.gen.ranks))
	}
	c.board.add(e)
	c.boardAt = time.Time{} // the workers are others now
}

// showWorkers puts the workers on the board as they are now, if it is time to.
func (c *controller) showWorkers(now time.Time) {
	if c.board == nil || now.Sub(c.boardAt) < boardInterval {
		return
	}
	c.boardAt = now
	p := &coordpb.Cluster{
		Ready:    int32(len(c.roster.ready)),
		Required: int32(c.neededWorkers()),
		Waiting:  c.awaited(),
	}
	if c.gen != nil {
		p.Generation = uint64(c.gen.number)
	}
	if e := c.eval; e != nil {
		p.Evaluation = &coordpb.EvaluationProgress{
			Step: int64(e.step), Done: int64(e.done()), Examples: int64(len(e.outputs)),
		}
	}
	for _, s := range c.roster.sessions {
		p.Workers = append(p.Workers, c.describeWorker(s, now))
	}
	slices.SortFunc(p.Workers, func(a, b *coordpb.Worker) int {
		// Rank -1 comes last.
		return cmp.Or(cmp.Compare(uint32(a.Rank), uint32(b.Rank)), cmp.Compare(a.Id, b.Id))
	})
	c.board.show(p)
}

// describeWorker says what a worker does.
func (c *controller) describeWorker(s *session, now time.Time) *coordpb.Worker {
	w := &coordpb.Worker{
		Id:      s.id,
		Host:    s.host,
		Addr:    s.addr,
		Version: s.version,
		Engine:  shortEngine(s.engine),
		Rank:    -1,
		Speed:   s.speed,
		Steps:   int64(s.done),
		Memory:  s.memory.Load(),

		LagSeconds:   s.lag.Seconds(),
		ClockSeconds: time.Duration(s.clock.Load()).Seconds(),
	}
	switch {
	case c.gen != nil && c.gen.rank(s) >= 0:
		w.State, w.Rank = "working", int32(s.rank)
	case s.unfit != "":
		w.State, w.Reason = "incompatible", s.unfit
	case !s.ready && c.job == nil:
		w.State = "idle"
	case !s.ready:
		w.State = "loading"
	case s.standsDown:
		w.State = "suspended"
	case s.unreached != "":
		w.State, w.Reason = "unreachable", s.unreached
	case s.restsUntil.After(now):
		w.State = "quarantined"
	default:
		w.State = "ready"
	}
	return w
}

// awaited says what the job at hand waits for, and how to end that; "" if for nothing.
func (c *controller) awaited() string {
	missing := c.neededWorkers() - len(c.available())
	switch {
	case c.loading != "":
		return "the coordinator reads the next job's model and data"
	case c.job == nil || c.gen != nil || missing <= 0:
		return ""
	}
	return fmt.Sprintf("waiting for %s; start one with dpt-worker --coord %s",
		count(missing, "worker"), c.cfg.workerAddr())
}

// count is a number of things: "1 worker", "2 workers".
func count(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

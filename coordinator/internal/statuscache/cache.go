// Package statuscache passes the cluster status from the leader to the gRPC services, so that
// clients never wait for the event loop.
package statuscache

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// The cache retains this many of the most recent events and step traces.
const (
	maxEvents = 1024
	maxTraces = 128
)

// Cache holds the latest cluster status, events and step traces. It is safe for concurrent use, and
// the zero value is empty. Stored messages must not be modified.
type Cache struct {
	// ReadyWorkers is the number of workers that have loaded the model.
	ReadyWorkers atomic.Int32
	// Blocked maps the ID of a job that cannot be loaded yet to the reason, a string.
	Blocked sync.Map

	mu      sync.Mutex
	cluster *coordpb.Cluster        // Nil unless this replica is the leader.
	events  []*coordpb.ClusterEvent // Oldest first, each later than the one before.
	traces  []*coordpb.StepTrace    // Oldest first, one per step.
}

// SetCluster replaces the cluster status.
func (c *Cache) SetCluster(cluster *coordpb.Cluster) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cluster = cluster
}

// Clear discards the status and traces when leadership is lost. Events are retained.
func (c *Cache) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cluster, c.traces = nil, nil
}

// AddEvent stores an event with a strictly increasing timestamp.
func (c *Cache) AddEvent(e *coordpb.ClusterEvent) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e.Time = time.Now().UnixNano()
	if n := len(c.events); n > 0 {
		e.Time = max(e.Time, c.events[n-1].Time+1)
	}
	c.events = append(c.events[max(0, len(c.events)+1-maxEvents):len(c.events):len(c.events)], e)
}

// Read returns the cluster status and the events after a Unix time in nanoseconds.
func (c *Cache) Read(after int64) (*coordpb.Cluster, []*coordpb.ClusterEvent) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := len(c.events)
	for at > 0 && c.events[at-1].Time > after {
		at--
	}
	return c.cluster, c.events[at:]
}

// AddTrace stores a step's trace, replacing abandoned attempts at this and later steps.
func (c *Cache) AddTrace(p *coordpb.StepTrace) {
	c.mu.Lock()
	defer c.mu.Unlock()
	keep := len(c.traces)
	for keep > 0 && c.traces[keep-1].Job == p.Job && c.traces[keep-1].Step >= p.Step {
		keep--
	}
	c.traces = append(c.traces[max(0, keep+1-maxTraces):keep:keep], p)
}

// MarkCommitted sets the commit time of a job's traces up to the given step.
func (c *Cache) MarkCommitted(job string, through int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := len(c.traces) - 1; i >= 0 && c.traces[i].Committed == 0 && c.traces[i].Job == job; i-- {
		if c.traces[i].Step <= through {
			p := proto.CloneOf(c.traces[i]) // Readers may hold the old message.
			p.Committed = time.Now().UnixNano()
			c.traces[i] = p
		}
	}
}

// Traces returns the most recent step traces, oldest first. A positive limit bounds their number.
func (c *Cache) Traces(limit int) []*coordpb.StepTrace {
	c.mu.Lock()
	defer c.mu.Unlock()
	if limit <= 0 || limit > len(c.traces) {
		limit = len(c.traces)
	}
	return slices.Clone(c.traces[len(c.traces)-limit:])
}

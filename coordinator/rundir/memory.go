package rundir

import (
	"context"
	"path/filepath"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
)

// Memory follows the leaders of replicated jobs for a long-lived [Reader]. The files of a replica that
// has died or hangs stay behind its job, and nothing could be asked once the others have exited.
//
// It is safe for concurrent use, and a nil Memory remembers nothing.
type Memory struct {
	ctx      context.Context
	cancel   context.CancelFunc
	watching sync.WaitGroup

	mu    sync.Mutex
	byDir map[string]*followed
}

type followed struct {
	jobID   string
	stop    context.CancelFunc
	begun   chan struct{} // begun is closed once history has the job.
	history History
}

// NewMemory returns a Memory that follows jobs until Close.
func NewMemory() *Memory {
	ctx, cancel := context.WithCancel(context.Background())
	return &Memory{ctx: ctx, cancel: cancel, byDir: map[string]*followed{}}
}

// Close ends the streams, and waits for them.
func (m *Memory) Close() {
	m.cancel()
	m.watching.Wait()
}

// remember makes the Memory follow the job that has answered for dir, if that has other replicas.
func (r Reader) remember(ctx context.Context, dir, jobID string) {
	if r.Memory == nil {
		return
	}
	file, _ := run.Open(dir) // The answer does not depend on the files.
	if file == nil || file.Finished || len(file.Replicas) < 2 {
		return
	}
	c, _ := r.connect(dir) // It has just succeeded.
	if c == nil {
		return
	}

	ctx, cancel := r.withTimeout(ctx)
	defer cancel()
	select {
	case <-r.Memory.follow(dir, jobID, c).begun:
	case <-ctx.Done():
	}
}

func (m *Memory) follow(dir, jobID string, c *client.Client) *followed {
	m.mu.Lock()
	defer m.mu.Unlock()
	dir = filepath.Clean(dir)
	if f := m.byDir[dir]; f != nil && f.jobID == jobID {
		return f
	} else if f != nil {
		f.stop()
	}

	ctx, stop := context.WithCancel(m.ctx)
	f := &followed{jobID: jobID, stop: stop, begun: make(chan struct{})}
	m.byDir[dir] = f
	w := client.Watcher{Request: coordpb.WatchJob{Points: defaultPoints}, OnUpdate: func(u *coordpb.JobUpdate) {
		m.mu.Lock()
		defer m.mu.Unlock()
		if f.history.Job == nil && u.Job != nil {
			close(f.begun)
		}
		f.history.Add(u)
	}}
	m.watching.Go(func() { w.Follow(ctx, coordpb.NewJobServiceClient(c)) })
	return f
}

// history returns what the leaders have reported of the job in dir, which may be nothing.
func (m *Memory) history(dir, jobID string) *History {
	if m == nil {
		return new(History)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.byDir[filepath.Clean(dir)]
	if f == nil || ids.OriginalID(f.jobID) != ids.OriginalID(jobID) {
		return new(History)
	}
	return new(f.history)
}

// update returns a job that was read from the files in dir, or else its later state.
func (m *Memory) update(dir string, stored *coordpb.Job) *coordpb.Job {
	h := m.history(dir, stored.Id)
	if h.Job == nil || stored.HasEnded() || h.Job.Step < stored.Step {
		return stored
	}

	j := proto.CloneOf(h.Job)
	j.Name = stored.Name
	j.Evaluations = h.Evaluations
	j.Computed = nil
	if !j.HasEnded() && stored.Status == outputs.Stopped {
		j.Status = outputs.Stopped
	}
	return j
}

package leader

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/blobs"
	"github.com/dptune/dpt/coordinator/internal/fixture"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/internal/steptime"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/optim"
)

func TestMain(m *testing.M) { os.Exit(fixture.Main(m)) }

// t5LargeParams is the parameter count of T5-Large's prompt, and t5LargeState the size of its
// trainer state in bytes.
const (
	t5LargeParams = 11240
	t5LargeState  = 3 * 4 * t5LargeParams
)

// fleet drives a Leader with fake workers and no network. The test goroutine acts as the event
// loop.
type fleet struct {
	t            testing.TB
	leader       *Leader
	sessions     []*tracker.Worker
	proposal     chan *proposal
	stopped      chan struct{} // Closed when waitForLog returns.
	once         sync.Once
	manualProbes bool    // The test responds to probes itself.
	ended        []error // why sessions were closed

	// commits are the times from a step's proposal until it is applied, filled by the goroutine
	// that waits for the log. Read them after stop.
	commits []time.Duration

	// Workers report the state that they have started from, so that they need not compute.
	state  []byte
	digest ids.Digest
	step   ids.Step // the step that is reported next
}

// newFleet starts a job on a new replica with the given number of workers.
func newFleet(t testing.TB, workers int) *fleet {
	t.Helper()
	j := fleetJob(t, workers)
	return startFleet(t, j, fleetNode(t, j), workers)
}

// fleetJob returns an endless job with one example per worker and T5-Large's trainer state.
func fleetJob(t testing.TB, workers int) *job.Job {
	t.Helper()
	rng := rand.New(rand.NewPCG(1, uint64(workers)))
	lines := make([]string, 10*workers)
	for i := range lines {
		premise := strings.Repeat("words ", 1+rng.IntN(24)) // about 100 tokens with the template
		lines[i] = fmt.Sprintf(`{"premise":%q,"hypothesis":"words","label":"entailment","idx":%d}`, premise, i)
	}

	data := fixture.RTE(t, lines...)
	j := fixture.Load(t, func(s *job.Settings) {
		s.Data = data
		s.Seed = 1
		s.BatchSize = workers
		s.MicroBatch = 1
		s.Steps = 1 << 40
		s.EvalEvery = -1
	})

	j.InitialInline, _ = optim.NewState(make([]float32, t5LargeParams), 0).MarshalBinary()
	return j
}

// fleetNode returns a single-node leader on which the job has started.
func fleetNode(t testing.TB, j *job.Job) *replica.Node {
	t.Helper()
	n := fixture.OpenLeader(t, t.TempDir())
	t.Cleanup(func() {
		assert.NoError(t, n.Close())
	})
	commitFleetJob(t, j, n)
	return n
}

// startReplicas starts replicas and returns the leader. stateSize is passed to replica.Open.
func startReplicas(t testing.TB, replicas, stateSize int) *replica.Node {
	t.Helper()
	if replicas == 1 {
		n := fixture.OpenLeader(t, t.TempDir())
		t.Cleanup(func() { _ = n.Close() })
		return n
	}

	var peers []replica.Peer
	var listeners []net.Listener
	for i := range replicas {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		listeners = append(listeners, l)
		peers = append(peers, replica.Peer{ID: fmt.Sprint(i), Addr: l.Addr().String()})
	}

	leads := make(chan *replica.Node, replicas)
	for i, p := range peers {
		rep := &replica.Replication{ID: p.ID, Peers: peers, Listener: listeners[i], ElectionTimeout: 3 * time.Second}
		n, err := replica.Open(t.TempDir(), replica.Storage{}, rep, stateSize, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		done := make(chan struct{})
		go func() {
			for {
				select {
				case lead := <-n.Leadership():
					if lead {
						leads <- n
					}
				case <-done:
					return
				}
			}
		}()

		t.Cleanup(func() { _ = n.Close(); close(done) })
	}

	return <-leads
}

func commitFleetJob(t testing.TB, j *job.Job, n *replica.Node) {
	t.Helper()
	started, err := JobStartedEntry(j, "", job.InlineState)
	require.NoError(t, err)
	fixture.Commit(t, n, started)
	j.ID = n.Status().JobID
}

// startFleet starts a generation whose workers have received their first plan.
func startFleet(t testing.TB, j *job.Job, n *replica.Node, workers int) *fleet {
	t.Helper()
	f := emptyFleet(t, j, n, workers)
	for i := range workers {
		f.connect(i, f.ready("n"))
	}

	f.react() // the generation is in the log
	for _, w := range f.sessions {
		first := <-w.Outbox
		require.NotNilf(t, first.GetWelcome(), "first message %T, want a welcome", first.Body)

		second := <-w.Outbox
		require.NotNilf(t, second.GetStartGeneration(), "second message %T, want a generation", second.Body)
	}

	return f
}

func emptyFleet(t testing.TB, j *job.Job, n *replica.Node, workers int) *fleet {
	t.Helper()
	testutil.Watchdog(t)
	f := &fleet{
		t:        t,
		leader:   fleetLeader(t, j, n, workers),
		proposal: make(chan *proposal, 16),
		stopped:  make(chan struct{}),
	}

	go f.waitForLog()
	t.Cleanup(f.stop)
	n.View(func(m *fsm.Machine) { f.state, f.step = m.State(), m.Step()+1 })
	f.digest = ids.SumState(f.state)
	return f
}

// ready returns a Ready message with the given numerics.
func (f *fleet) ready(numerics string) *coordpb.Ready {
	return &coordpb.Ready{ModelDigest: f.leader.run.job.ModelDigest[:], Numerics: numerics, Engine: "e"}
}

func fleetLeader(t testing.TB, j *job.Job, n *replica.Node, workers int) *Leader {
	t.Helper()
	cfg := &Options{
		Node:             n,
		Job:              func() *job.Job { return j },
		Status:           new(StatusCache),
		InlineLimit:      job.InlineState,
		Nodes:            workers,
		MinNodes:         workers,
		CommitEvery:      1,
		CommitWindow:     1,
		HeartbeatTimeout: time.Hour,
		StepTimeout:      time.Hour,
		Version:          "v",
		WorkerAdvice:     "start one",
		Logger:           slog.New(slog.DiscardHandler),
	}

	store, err := blobs.Open(blobs.Directory(t.TempDir()), "blobs", cfg.Logger)
	require.NoError(t, err)
	cfg.Blobs = blobs.NewSync(blobs.SyncOptions{
		Node:      n,
		Blobs:     store,
		LoadedJob: cfg.Job,
		Logger:    cfg.Logger,
	})

	l := New(cfg)
	l.startRunIfLoaded()
	l.background = func(work func() func()) { work()() }
	return l
}

// greet opens the session of worker i, which then loads the model.
func (f *fleet) greet(i int) *tracker.Worker {
	w := tracker.NewWorker(&coordpb.Hello{
		WorkerId: fmt.Sprintf("worker-%05d", i),
		Addr:     fmt.Sprintf("10.0.%d.%d:7072", i/250, i%250),
		Host:     fmt.Sprintf("host-%d", i),
		Version:  "v",
	}, func(err error) { f.ended = append(f.ended, fmt.Errorf("the session of worker %d: %w", i, err)) })

	for _, peer := range f.sessions[max(0, len(f.sessions)-3):] {
		for range 2 {
			w.AddLinkSample(peer, steptime.Link{Up: 1e12, Down: 1e12})
		}
	}
	f.sessions = append(f.sessions, w)
	f.deliver(Event{Worker: w, Hello: &coordpb.Hello{WorkerId: w.ID}})
	return w
}

// connect opens the session of worker i and makes it ready.
func (f *fleet) connect(i int, ready *coordpb.Ready) {
	w := f.greet(i)
	f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Ready{Ready: ready}})
	if f.manualProbes {
		return
	}

	// Remove the probes from the outboxes and report success.
	var probers []*tracker.Worker
	for _, o := range f.sessions {
		for range len(o.Outbox) {
			if m := <-o.Outbox; m.GetProbe() != nil {
				probers = append(probers, o)
			} else {
				o.Outbox <- m
			}
		}
	}

	for _, o := range probers {
		result := &coordpb.ProbeResult{WorkerId: w.ID}
		f.send(o, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_ProbeResult{ProbeResult: result}})
	}
}

// waitForLog resolves proposals in order, as Leader.Run does.
func (f *fleet) waitForLog() {
	defer close(f.stopped)
	for a := range f.leader.proposals {
		began := time.Now()
		a.err = a.future.Wait()
		a.future = replica.Proposal{}
		if a.entry.GetStepCommitted() != nil {
			f.commits = append(f.commits, time.Since(began))
		}
		f.proposal <- a
	}
}

// stop ends the Leader. It may be called twice.
func (f *fleet) stop() {
	f.once.Do(func() { close(f.leader.proposals); <-f.stopped })
}

func (f *fleet) send(w *tracker.Worker, m *coordpb.WorkerMessage) {
	f.deliver(Event{Worker: w, Message: m})
}

// sendReport sends a worker's report for a plan.
func (f *fleet) sendReport(w *tracker.Worker, p *coordpb.Plan) {
	f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Report{Report: f.report(p)}})
}

func (f *fleet) report(p *coordpb.Plan) *coordpb.Report {
	r := &coordpb.Report{
		Generation:  p.Generation,
		Step:        p.Step,
		StateDigest: f.digest[:],
		LossSum:     1,
		Tokens:      10,
		GradientNs:  1e8,
	}

	for _, mb := range p.Shard {
		for _, e := range mb.Examples {
			r.GradientCost += int64(100 + len(e.Source) + len(e.Target))
		}
	}

	if p.AttachState {
		r.State = f.state
	}
	return r
}

// awaitsProposal reports whether the leader waits for a proposal's outcome. Once it has seen the end of
// the job in the log, it ignores all events, including the outcome of the proposal that ended it.
func (f *fleet) awaitsProposal() bool { return f.leader.inFlight > 0 && !f.leader.done }

// react delivers the next applied proposal to the leader.
func (f *fleet) react() {
	f.t.Helper()
	f.deliver(Event{proposal: <-f.proposal})
	f.check()
}

// check fails the test if the Leader or a session has ended.
func (f *fleet) check() {
	f.t.Helper()
	require.NoError(f.t, f.leader.failed, "the leader stopped")
	require.NoError(f.t, f.leader.deposed, "the leader stopped")
	require.Empty(f.t, f.ended, "the leader stopped")
}

// runStep completes one step on every worker and waits for the commit. It returns the CPU time
// spent encoding the plans.
func (f *fleet) runStep() (encoding time.Duration) {
	f.t.Helper()
	// Raft applies entries on its own goroutine, so the last report may already drop the batch.
	n := len(f.leader.run.plans[f.step].Micro)

	var done []int
	var plans []proto.Message
	for _, w := range f.sessions {
		m := <-w.Outbox
		p := m.GetPlan()
		require.NotNilf(f.t, p, "message %v", m)
		require.Equalf(f.t, f.step, ids.Step(p.Step), "message %v", m)

		plans = append(plans, m)
		for _, mb := range p.Shard {
			done = append(done, int(mb.Index))
		}
		w.Touch(time.Now())
		f.sendReport(w, p)
	}

	slices.Sort(done)
	require.Lenf(f.t, slices.Compact(done), n, "step %d: %d different micro-batches were assigned", f.step, len(done))

	f.react()
	f.step++

	began := processTime(f.t)
	for _, m := range plans {
		_, err := proto.Marshal(m)
		require.NoError(f.t, err)
	}
	return processTime(f.t) - began
}

func processTime(t testing.TB) time.Duration {
	t.Helper()
	var u syscall.Rusage
	require.NoError(t, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// Every micro-batch is assigned, every step is committed, and departed workers are removed.
func TestFleetSteps(t *testing.T) {
	const workers, steps = 40, 3
	f := newFleet(t, workers)
	for range steps {
		f.runStep()
	}
	assert.Equal(t, ids.Step(steps), f.leader.committedStep())

	for i, w := range f.sessions {
		require.Equal(t, i, f.leader.run.gen.rank(w))
		assert.Same(t, w, f.leader.workers.Ready()[i])
	}
	gone := f.sessions[17]
	f.deliver(Event{Worker: gone, Left: errors.New("it is gone")})
	require.Nil(t, f.leader.run.gen)
	assert.False(t, slices.Contains(f.leader.workers.Ready(), gone))
	assert.Len(t, f.leader.workers.Ready(), workers-1)
}

func namesOf(list []*tracker.Worker) (names []string) {
	for _, w := range list {
		names = append(names, w.ID)
	}
	return names
}

func isSuspended(w *tracker.Worker) bool { return w.State(time.Now()) == tracker.Suspended }

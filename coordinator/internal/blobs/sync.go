package blobs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/job"
)

const (
	// reportInterval is how often a replica repeats its report while an offer is pending, in case
	// the leader has changed.
	reportInterval = time.Second
	// firstRetry and maxRetry bound the wait before another attempt to fetch a blob.
	firstRetry = 100 * time.Millisecond
	maxRetry   = 2 * time.Second
	// A missing blob is logged after missingGrace, and then every missingInterval.
	missingGrace    = 2 * time.Second
	missingInterval = 30 * time.Second
	// offerGrace replaces missingGrace for an uncommitted state, and outlasts a failover. A lost leader may have
	// had the only copy. That does no harm, because the next generation computes the state again.
	offerGrace = 15 * time.Second
)

// SyncOptions configures a [Sync].
type SyncOptions struct {
	Node  *replica.Node
	Blobs *Store
	// Dir is the directory of Blobs, for errors.
	Dir string
	// WorkerAddr is the advertised address of this replica's gRPC services.
	WorkerAddr string
	// LoadedJob returns the most recently loaded job, or nil.
	LoadedJob func() *job.Job
	// Dial connects to the services of the replica at a worker-facing address.
	Dial func(addr string) (*grpc.ClientConn, error)
	// Admit lifts the pending-connection limits after a peer has sent a valid request.
	Admit func(ctx context.Context)
	// IdleTimeout aborts a transfer that makes no progress.
	IdleTimeout time.Duration
	Logger      *slog.Logger
}

// Sync keeps the local blob store consistent with the state machine. Run must be called once; all
// other methods are safe for concurrent use.
type Sync struct {
	coordpb.UnimplementedBlobsServer
	opts    SyncOptions
	changes <-chan struct{}

	mu        sync.Mutex
	uploads   map[Upload]*uploadState // The expected uploads.
	transfers map[string]time.Time    // The last chunk activity of each worker.
	fetches   map[string]lastFetch    // The latest download of each replica.
	awaited   string                  // The learner for which the pending commit waits, if any.
	holders   map[string]holder       // The latest report of each replica.

	// The fields below belong to Run's goroutine.
	reported     string // The last acknowledged report, including the term.
	reportedAt   time.Time
	received     bool          // Data has arrived in this round.
	retry        time.Duration // The current backoff.
	missingSince time.Time     // Zero if nothing is missing.
	loggedAt     time.Time
}

// Upload identifies a worker's upload of the trainer state after Step.
type Upload struct {
	Worker     string
	Generation ids.Generation
	Step       ids.Step
}

// uploadState is the progress of an upload.
type uploadState struct {
	size int64
	blob ids.Blob // Zero until the header arrives.
	busy bool     // A stream is active.
}

// lastFetch describes a replica's latest download from this one.
type lastFetch struct {
	digest    ids.Digest
	sentAt    time.Time // When a chunk was last sent.
	retries   int       // How often the replica has repeated a download.
	retriedAt time.Time // When the replica last repeated a download.
}

// isWorthWaiting reports whether the download is in progress, and likely to complete. A single repetition
// may be the first download of a successor with the same ID.
func (f lastFetch) isWorthWaiting() bool {
	keepsFailing := f.retries > 1 && time.Since(f.retriedAt) < learnerBackoff
	return time.Since(f.sentAt) < learnerGrace && !keepsFailing
}

// holder is a replica's report of the blobs that it holds.
type holder struct {
	addr    string
	digests []ids.Digest
	// generation and step identify the offer of which the replica knows, or are zero.
	generation ids.Generation
	step       ids.Step
	failed     bool // The replica has failed to download a blob that it lacks.
}

// knows reports whether the report is about an offer.
func (h holder) knows(o fsm.Offer) bool { return h.generation == o.Generation && h.step == o.Step }

// acknowledges reports whether the replica has stored the blob for an offer.
func (h holder) acknowledges(o fsm.Offer) bool {
	return h.knows(o) && slices.Contains(h.digests, o.Digest)
}

// NewSync returns a Sync. Call Run to start it.
func NewSync(o SyncOptions) *Sync {
	return &Sync{
		opts:      o,
		changes:   o.Node.Changes(),
		uploads:   map[Upload]*uploadState{},
		transfers: map[string]time.Time{},
		fetches:   map[string]lastFetch{},
		holders:   map[string]holder{},
	}
}

// Run downloads missing blobs, reports them to the leader and removes unreferenced ones until ctx
// is canceled. A disk error is fatal to the replica.
func (s *Sync) Run(ctx context.Context) error {
	for {
		var again <-chan time.Time
		if wait := s.round(ctx); wait > 0 {
			again = time.After(wait)
		}
		select {
		case <-s.changes:
		case <-again:
		case <-ctx.Done():
			s.sweepIfSafe() // The last entries may have dropped blobs.
			return nil
		}
	}
}

// round makes one pass of Run. It returns the delay before a retry, or 0 if none is needed.
func (s *Sync) round(ctx context.Context) (wait time.Duration) {
	var wanted []ids.Blob
	var offer *fsm.Offer
	s.opts.Node.View(func(m *fsm.Machine) {
		wanted = m.Blobs()
		offer = m.Offered()
	})
	if len(wanted) == 0 && !s.opts.Blobs.Any() {
		return 0
	}

	s.received = false
	incomplete := false // A download or the report failed.
	for _, b := range wanted {
		if s.opts.Blobs.Has(b.Digest) {
			continue
		}
		if err := s.get(ctx, b); err != nil {
			if ctx.Err() != nil {
				return 0
			}
			s.logMissing(b, err)
			incomplete = true
		}
	}

	if !incomplete {
		s.missingSince = time.Time{}
	}
	if !s.report(ctx, wanted, offer, incomplete && !s.received) {
		incomplete = true
	}
	s.sweepIfSafe()

	if incomplete {
		s.retry = min(max(2*s.retry, firstRetry), maxRetry)
		return s.retry
	}
	s.retry = 0
	if offer != nil && !s.opts.Node.Alone() {
		return reportInterval
	}
	return 0
}

// logMissing logs a failed download. It warns only if the failure persists, because a replica that
// is catching up sees references to blobs that were already deleted.
func (s *Sync) logMissing(b ids.Blob, reason error) {
	now := time.Now()
	if s.missingSince.IsZero() {
		s.missingSince = now
	}
	missingFor := now.Sub(s.missingSince)
	grace := offerGrace
	s.opts.Node.View(func(m *fsm.Machine) {
		if slices.Contains(m.CommittedBlobs(), b) {
			grace = missingGrace
		}
	})
	if missingFor < grace || now.Sub(s.loggedAt) < missingInterval {
		s.opts.Logger.Debug("trainer state not yet available",
			"digest", b.Digest.Short(), "bytes", b.Size, "reason", reason)
		return
	}

	s.loggedAt = now
	s.opts.Logger.Warn("failed to download trainer state; retrying",
		"digest", b.Digest.Short(), "bytes", b.Size, "missing_for", missingFor.Round(time.Second), "reason", reason)
}

// sweepIfSafe collects garbage, except during log replay, when the state machine's references are
// stale.
func (s *Sync) sweepIfSafe() {
	if !s.opts.Node.Replayed() || s.opts.Node.Err() != nil {
		return
	}
	if err := s.sweep(); err != nil {
		s.opts.Logger.Debug("failed to remove old trainer states", "reason", err)
	}
}

// sweep removes unreferenced blobs. An upload that is not yet offered is retained until its
// generation ends or its step is committed.
func (s *Sync) sweep() error {
	var wanted []ids.Blob
	var generation ids.Generation
	var step ids.Step
	s.mu.Lock()
	defer s.mu.Unlock()

	s.opts.Node.View(func(m *fsm.Machine) {
		wanted = m.Blobs()
		step = m.Step()
		generation, _ = m.Generation()
	})

	for upload, state := range s.uploads {
		if upload.Generation < generation || upload.Step <= step {
			delete(s.uploads, upload)
		} else {
			wanted = append(wanted, state.blob)
		}
	}

	return s.opts.Blobs.Keep(func(d ids.Digest) bool {
		return slices.ContainsFunc(wanted, func(b ids.Blob) bool { return b.Digest == d })
	})
}

// get obtains a blob. The initial state is regenerated locally; any other is downloaded.
func (s *Sync) get(ctx context.Context, b ids.Blob) error {
	j := s.opts.LoadedJob()
	if j != nil && j.InitialBlob == b {
		return s.write(b, j.Initial.Write)
	}

	if s.opts.Node.Alone() {
		err := fmt.Errorf("trainer state of %d bytes with digest %s is missing or corrupt in %s, and there is no "+
			"other replica to fetch it from", b.Size, b.Digest, s.opts.Dir)
		if s.opts.Node.Replayed() && s.isLost(b, j) {
			s.opts.Node.Fail(err)
		}
		return err
	}

	var failed error
	for _, addr := range s.sources(b.Digest) {
		err := s.fetch(ctx, addr, b)
		if err == nil || ctx.Err() != nil || !s.isWanted(b.Digest) {
			return nil
		}
		failed = errors.Join(failed, err)
	}

	if failed == nil {
		failed = errors.New("no replica is known to have it")
	}
	return failed
}

// isLost reports whether the job needs a missing blob that cannot be regenerated. That is unknown
// until the job is loaded.
func (s *Sync) isLost(b ids.Blob, loaded *job.Job) (lost bool) {
	s.opts.Node.View(func(m *fsm.Machine) {
		holds := func(state *fsm.Best) bool { return state != nil && state.Blob == b }
		needed := m.Blob() == b || holds(m.Best()) || holds(m.Incomplete()) || holds(m.Initial())
		known := loaded != nil && loaded.ID == m.JobID()
		lost = needed && known
	})
	return lost
}

// sources returns the addresses to try for a blob: replicas that reported it, the leader, and then
// former leaders.
func (s *Sync) sources(d ids.Digest) (list []string) {
	add := func(addr string) {
		if addr != "" && addr != s.opts.WorkerAddr && !slices.Contains(list, addr) {
			list = append(list, addr)
		}
	}

	s.mu.Lock()
	for _, h := range s.holders {
		if slices.Contains(h.digests, d) {
			add(h.addr)
		}
	}
	s.mu.Unlock()

	slices.Sort(list)
	_, leader := s.opts.Node.Leader()
	add(leader)

	s.opts.Node.View(func(m *fsm.Machine) {
		for _, addr := range m.WorkerAddrs() {
			add(addr)
		}
	})
	return list
}

// isWanted reports whether the state machine refers to the blob.
func (s *Sync) isWanted(d ids.Digest) (wanted bool) {
	s.opts.Node.View(func(m *fsm.Machine) {
		wanted = slices.ContainsFunc(m.Blobs(), func(b ids.Blob) bool { return b.Digest == d })
	})
	return wanted
}

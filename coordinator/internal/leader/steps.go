package leader

import (
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/assign"
	"github.com/dptune/dpt/coordinator/internal/audit"
	"github.com/dptune/dpt/coordinator/internal/blobsync"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/injected"
)

// stepReports tracks one step in flight. All slices except costs are indexed by rank.
type stepReports struct {
	kind        stepKind
	sent        time.Time
	checksummed bool           // The plans have a checksum seed.
	uploader    int            // The rank that uploads the state, or -1 if no commit follows the step.
	tokens      int            // Tokens in the global batch.
	costs       []int          // Tokens in each micro-batch.
	shard       [][]int        // The micro-batches that enter the sum.
	assigned    [][]int        // The shard followed by the audits.
	cost        []int          // Assigned tokens, excluding cached micro-batches.
	digests     []map[int]bool // The micro-batches whose digests must be reported.

	done         []int  // The number of assigned micro-batches computed.
	computed     []bool // All assigned micro-batches are computed.
	computedAt   []time.Time
	waitingSince time.Time // The latest value in computedAt, or the start of the latest pass.
	pass         int       // The latest pass that a rank has begun.

	reports     []*coordpb.Report // Nil until the rank reports.
	applyErrors []string          // Empty unless the update failed.
	count       int
	firstReport time.Time
	receivingAt time.Time // When a rank last reported that all-reduce data was still arriving.
	stall       *stall    // Nil unless the all-reduce has hung.
}

func newStepReports(kind stepKind, p *job.StepPlan, ranks int) *stepReports {
	return &stepReports{
		kind:        kind,
		sent:        time.Now(),
		uploader:    -1,
		costs:       p.Costs,
		tokens:      p.Tokens,
		assigned:    make([][]int, ranks),
		cost:        make([]int, ranks),
		digests:     make([]map[int]bool, ranks),
		done:        make([]int, ranks),
		computed:    make([]bool, ranks),
		computedAt:  make([]time.Time, ranks),
		reports:     make([]*coordpb.Report, ranks),
		applyErrors: make([]string, ranks),
	}
}

// maxStepsAhead bounds the steps in flight, whose plans must fit in the queues of a worker.
const maxStepsAhead = 16

// plan sends the plans up to the next commit and CommitWindow steps beyond it, so that commits
// overlap with computation. It stops at a step that needs an evaluation, and at a commit if another
// group is waiting to take over.
func (g *generation) plan(committed, total ids.Step) {
	g.commits = slices.DeleteFunc(g.commits, func(t ids.Step) bool { return t <= committed })
	for t := g.planned + 1; t <= total; t++ {
		commitPending := len(g.commits) > 0
		if commitPending && t > g.commits[0]+ids.Step(g.cfg.CommitWindow) {
			break
		}
		if len(g.steps) >= maxStepsAhead || g.abandon {
			return
		}
		if g.regroup && t-1 == g.lastCommit() {
			return
		}
		if t-1 > committed && g.run.job.EvalDue(t-1) {
			return
		}
		if commitPending && g.run.statesAreBlobs() && g.isCommitDue(t) {
			return // Only one blob is replicated at a time.
		}
		if t <= g.run.verification.lockstep && len(g.steps) > 0 {
			return
		}
		if g.run.planOf(t) == nil {
			return
		}

		g.sendPlan(t)
		if g.run.gen != g {
			return
		}
		g.planned = t
	}

	g.run.planOf(g.planned + 1)
}

// sendPlan assigns the micro-batches of step t and sends each rank its plan.
func (g *generation) sendPlan(t ids.Step) {
	plan := g.run.plans[t]
	work := g.workOf(t, plan)
	shards, audits, err := work.Assign()
	if d := g.run.disputes.Exhausted(t, g.ranks); err != nil && d != nil {
		// The workers that could vote have left, or the dispute already has a verdict.
		if g.run.resolveDispute(d) {
			g.sendPlan(t)
		}
		return
	}

	if err != nil {
		g.run.fail("step %d: %w", t, err)
		return
	}

	audited := map[int]bool{}
	for _, list := range audits {
		for _, i := range list {
			audited[i] = true
		}
	}

	if g.run.assigned[t] == nil {
		g.run.assigned[t] = map[*tracker.Worker][]int{}
	}
	n := len(g.ranks)
	reports := newStepReports(g.run.kindOf(t), plan, n)
	reports.shard = shards
	seed := g.checksumSeed(t, len(work.Audited) > 0)
	reports.checksummed = seed != nil

	if g.isCommitDue(t) {
		g.commits = append(g.commits, t)
		reports.uploader = g.chooseUploader()
	}

	uploader := reports.uploader
	for rank, w := range g.ranks {
		message := &coordpb.Plan{
			Generation:   uint64(g.number),
			Step:         int64(t),
			Kind:         g.run.job.Spec.StepKind(t),
			MicroBatches: int32(len(plan.Micro)),
			ChecksumSeed: seed,
			Committed:    int64(g.committedStep()),
		}

		if rank == uploader && g.run.statesAreBlobs() {
			message.StoreState = true
			upload := blobsync.Upload{Worker: w.Identity(), Generation: g.number, Step: t}
			g.blobs.ExpectUpload(upload, int64(g.run.job.Spec.StateSize()))
		} else {
			message.AttachState = rank == uploader
		}

		reports.digests[rank] = map[int]bool{}
		for _, i := range shards[rank] {
			message.Shard = append(message.Shard, plan.Micro[i])
			if audited[i] || reports.checksummed {
				message.Compare = append(message.Compare, int32(i))
				reports.digests[rank][i] = true
			}
			if cachedBy, ok := work.Cached[i]; !ok || cachedBy != rank {
				reports.cost[rank] += plan.Costs[i]
			}
		}

		for _, i := range audits[rank] {
			message.Audit = append(message.Audit, plan.Micro[i])
			reports.digests[rank][i] = true
			reports.cost[rank] += plan.Costs[i]
		}

		reports.assigned[rank] = slices.Concat(shards[rank], audits[rank])
		g.run.assigned[t][w] = append(g.run.assigned[t][w], reports.assigned[rank]...)
		for _, part := range planMessages(message, plan.Tokens) {
			w.Send(part)
		}
		g.cfg.markHalf(HalfPlan, rank, n)
	}

	g.steps[t] = reports
}

func (g *generation) workOf(t ids.Step, p *job.StepPlan) assign.Work {
	held, started := g.cachedContributions(t, len(p.Micro))
	work := assign.Work{
		Costs:      p.Costs,
		Speeds:     g.speeds(),
		Cached:     held,
		InProgress: started,
		Audited:    g.auditedMicroBatches(t, len(p.Micro)),
		Measured:   g.ranksToMeasure(),
	}

	if g.cfg.AllowMixedNumerics {
		for _, w := range g.ranks {
			work.Classes = append(work.Classes, w.Numerics)
		}
	}

	for _, d := range g.run.disputes {
		if d.Step != t {
			continue
		}
		if work.Audited == nil {
			work.Audited = map[int]bool{}
		}
		work.Audited[d.MicroBatch] = true // Collect two votes at once if possible.
		work.Excluded = func(micro, r int) bool {
			d := g.run.disputes.Find(t, micro)
			return d != nil && !d.CanVote(g.ranks[r])
		}
	}

	return work
}

// onReport validates and records a step report.
func (g *generation) onReport(w *tracker.Worker, r *coordpb.Report) {
	rank := g.rank(w)
	reports := g.steps[ids.Step(r.Step)]
	if rank < 0 || reports == nil || reports.reports[rank] != nil {
		w.Close(codes.InvalidArgument, "%s reports step %d of generation %d, which it was not asked for",
			w, r.Step, r.Generation)
		return
	}

	oldest, oldestReports := g.oldestStep()
	outOfOrder := oldest < ids.Step(r.Step) && oldestReports.reports[rank] == nil
	if outOfOrder && !injected.Enabled(injected.AcceptReportOutOfOrder) {
		w.Close(codes.InvalidArgument, "%s reports step %d before step %d", w, r.Step, oldest)
		return
	}
	if err := audit.CheckReport(r); errors.Is(err, audit.ErrImplausible) {
		g.onUpdateFailure(rank, ids.Step(r.Step), r, err.Error())
		return
	} else if err != nil {
		w.Close(codes.InvalidArgument, "%s reports step %d with %v", w, r.Step, err)
		return
	}

	g.recordProgress(ids.Step(r.Step), reports, rank, len(reports.assigned[rank]), 0)
	g.measureSpeed(w, reports, rank, r)
	if rank == reports.uploader {
		g.measureUpload(w, reports, r)
	}
	g.addReport(ids.Step(r.Step), reports, rank, r)
}

// addReport stores a rank's report and completes the step if it was the last one.
func (g *generation) addReport(t ids.Step, reports *stepReports, rank int, r *coordpb.Report) {
	g.recordProgress(t, reports, rank, len(reports.assigned[rank]), 0)
	g.free[rank] = time.Now()
	reports.reports[rank] = r
	if reports.count == 0 {
		reports.firstReport = time.Now()
	}
	reports.count++
	if reports.count == len(g.ranks) {
		g.completeStep(t, reports)
	}
}

// completeStep verifies a fully reported step and either proposes it or buffers it for the next
// commit. Ranks report in order, so steps complete in order.
func (g *generation) completeStep(t ids.Step, reports *stepReports) {
	if !g.isVerified(t, reports) {
		return
	}

	g.updateWorkerStats(reports)
	g.run.lastReduce = max(0, reports.firstReport.Sub(reports.waitingSince))
	uploader := reports.uploader
	agreed := reports.reports[max(0, uploader)] // The reports agree, but only the uploader's has the state.
	if uploader >= 0 && !g.checkState(t, g.ranks[uploader], agreed) {
		return
	}

	now := time.Now()
	p := g.run.plans[t]
	e := &fsmpb.StepCommitted{
		Generation:  uint64(g.number),
		Step:        int64(t),
		BatchDigest: p.Digest[:],
		StateDigest: agreed.StateDigest,
		LossSum:     agreed.LossSum,
		Tokens:      agreed.Tokens,
		Seconds:     now.Sub(g.run.lastStep).Seconds(),
		Workers:     int32(len(g.ranks)),
	}

	reports.kind.record(agreed, e)
	g.run.lastStep = now
	g.recordComputed(e, p)
	delete(g.steps, t)
	g.state = ids.Digest(e.StateDigest)
	g.recordTiming(t, reports, e.Seconds)

	if uploader < 0 {
		g.pending = append(g.pending, e)
		return
	}

	e.Earlier = g.pending
	g.pending = nil
	if g.run.statesAreBlobs() {
		g.offerState(e)
		return
	}

	e.State = agreed.State
	g.propose(&proposal{entry: entry.StepCommitted(e)})
}

// checkState verifies that w uploaded the state whose digest it reported, and evicts it otherwise.
func (g *generation) checkState(t ids.Step, w *tracker.Worker, r *coordpb.Report) bool {
	if g.run.statesAreBlobs() {
		if g.blobs.Has(ids.Blob{Digest: ids.Digest(r.StateDigest), Size: int64(g.run.job.Spec.StateSize())}) {
			return true
		}
		g.run.evict(w, "%s did not upload the state after step %d, for which it reports digest %x",
			w, t, r.StateDigest)
		return false
	}

	got := ids.Sum(r.State)
	if string(got[:]) == string(r.StateDigest) {
		return true
	}

	g.run.evict(w, "%s attached a state to step %d with digest %s, but reports %x", w, t, got.Short(), r.StateDigest)
	return false
}

// offerState asks the followers to download a step's blob. The step is committed only once a
// majority has it, so that any future leader can obtain it.
func (g *generation) offerState(e *fsmpb.StepCommitted) {
	e.StateSize = int64(g.run.job.Spec.StateSize())
	if g.node.Alone() {
		g.propose(&proposal{entry: entry.StepCommitted(e)})
		return
	}
	g.offer = e
	g.propose(&proposal{entry: entry.StateOffered(e)})
}

// commitOffer proposes the offered step once a majority of replicas has its blob.
func (g *generation) commitOffer() {
	if g.offer == nil {
		return
	}

	e := g.offer
	offer := g.node.Status().Offer
	if offer == nil || offer.Step != ids.Step(e.Step) || offer.Generation != g.number {
		return // The offer has not been applied yet.
	}

	enough, err := g.blobs.HeldByQuorum(*offer)
	if err != nil {
		g.logger.Debug("failed to check blob replication", "step", e.Step, "reason", err)
		return
	}
	if enough {
		g.offer = nil
		g.propose(&proposal{entry: entry.StepCommitted(e)})
	}
}

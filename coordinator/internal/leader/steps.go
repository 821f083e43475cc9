package leader

import (
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dptune/dpt/coordinator/blobsync"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/assign"
	"github.com/dptune/dpt/coordinator/internal/audit"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/injected"
)

// stepReports is one step under way: what each rank has to do, what it has done and its report.
type stepReports struct {
	sent     time.Time
	costs    []int          // by micro-batch
	shard    [][]int        // by rank, the micro-batches whose contribution it sums
	assigned [][]int        // by rank, what it computes, in its order: shard and audits
	cost     []int          // by rank, of what it does not hold already
	digests  []map[int]bool // by rank, the micro-batches of whose contribution it reports the digest

	done         []int       // by rank, how many of dealt it has computed
	computed     []bool      // by rank, whether it has computed all
	computedAt   []time.Time // by rank, when that was known
	waitingSince time.Time   // when the last one began to wait
	beganAt      []time.Time // by rank, with its part
	reportedAt   []time.Time // by rank

	reports     []*coordpb.Report // by rank; nil until it has reported
	applyErrors []string          // by rank, why it cannot apply the step; "" if it can
	count       int               // of the reports
	firstReport time.Time         // when the first came
	stall       *stall            // nil unless the ring has stalled
}

func newStepReports(p *job.StepPlan, ranks int) *stepReports {
	return &stepReports{
		sent:        time.Now(),
		costs:       p.Costs,
		assigned:    make([][]int, ranks),
		cost:        make([]int, ranks),
		digests:     make([]map[int]bool, ranks),
		done:        make([]int, ranks),
		computed:    make([]bool, ranks),
		computedAt:  make([]time.Time, ranks),
		beganAt:     make([]time.Time, ranks),
		reportedAt:  make([]time.Time, ranks),
		reports:     make([]*coordpb.Report, ranks),
		applyErrors: make([]string, ranks),
	}
}

// plan sends the plans of the steps that may be under way: those up to the next commit, and
// CommitWindow more. A worker that finishes a step finds the next plan waiting, so the commit hides
// behind the next gradient. No plan goes past a step whose evaluation is due, and none past a
// commit if a worker waits to join.
func (g *generation) plan(committed, total ids.Step) {
	next := committed + 1
	for !g.run.isCommitStep(next) {
		next++
	}
	blobs := g.run.statesAreBlobs()
	for t := g.planned + 1; t <= total && t <= next+ids.Step(g.cfg.CommitWindow); t++ {
		if g.regroup && (t-1 == committed || g.run.isCommitStep(t-1)) {
			return
		}
		if t-1 > committed && g.run.job.EvalDue(t-1) {
			return
		}
		if blobs && t > next && g.run.isCommitStep(t) {
			return // one large state on its way at a time
		}
		g.sendPlan(t)
		if g.run.gen != g {
			return
		}
		g.planned = t
	}
}

// attachingRank is the rank that attaches the state to its report of step t, in turn; -1 if the
// step does not commit.
func (g *generation) attachingRank(t ids.Step) int {
	if !g.run.isCommitStep(t) {
		return -1
	}
	return int(int64(t)/g.run.commitInterval()) % len(g.ranks)
}

// sendPlan deals a step'w micro-batches to the ranks and sends each its plan.
func (g *generation) sendPlan(t ids.Step) {
	p := g.run.job.Plan(t)
	work := g.workOf(t, p)
	shards, audits, err := work.Deal()
	if d := g.run.disputes.Exhausted(t, g.ranks); err != nil && d != nil {
		// Those who could decide have left, or it is decided since others were settled.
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
	reports := newStepReports(p, n)
	reports.shard = shards
	attach := g.attachingRank(t)
	for r, w := range g.ranks {
		m := &coordpb.Plan{
			Generation:   uint64(g.number),
			Step:         int64(t),
			MicroBatches: int32(len(p.Micro)),
			Committed:    int64(g.committedStep()),
		}
		if r == attach && g.run.statesAreBlobs() {
			m.StoreState = true
			upload := blobsync.Upload{Worker: w.ID, Generation: g.number, Step: t}
			g.blobs.ExpectUpload(upload, int64(g.run.job.Spec.StateSize()))
		} else {
			m.AttachState = r == attach
		}
		reports.digests[r] = map[int]bool{}
		for _, i := range shards[r] {
			m.Shard = append(m.Shard, p.Micro[i])
			if audited[i] || g.run.disputes.Find(t, i) != nil {
				m.Compare = append(m.Compare, int32(i))
				reports.digests[r][i] = true
			}
			if h, ok := work.Held[i]; !ok || h != r {
				reports.cost[r] += p.Costs[i]
			}
		}
		for _, i := range audits[r] {
			m.Audit = append(m.Audit, p.Micro[i])
			reports.digests[r][i] = true
			reports.cost[r] += p.Costs[i]
		}
		reports.assigned[r] = slices.Concat(shards[r], audits[r])
		g.run.assigned[t][w] = append(g.run.assigned[t][w], reports.assigned[r]...)
		w.Send(planMessage(m))
		g.cfg.markHalf(HalfPlan, r, n)
	}
	g.steps[t] = reports
}

// workOf is what there is to deal of a step.
func (g *generation) workOf(t ids.Step, p *job.StepPlan) assign.Work {
	held, started := g.cachedContributions(t)
	work := assign.Work{
		Costs:    p.Costs,
		Speeds:   g.speeds(),
		Held:     held,
		Begun:    started,
		Audited:  g.auditedMicroBatches(t, len(p.Micro)),
		Measured: g.ranksToMeasure(),
	}
	for _, d := range g.run.disputes {
		if d.Step != t {
			continue
		}
		if work.Audited == nil {
			work.Audited = map[int]bool{}
		}
		work.Audited[d.MicroBatch] = true // by two at once, if there are two to ask
		work.Barred = func(micro, r int) bool {
			d := g.run.disputes.Find(t, micro)
			return d != nil && d.Has(g.ranks[r])
		}
	}
	return work
}

// onReport files a report and commits every step that is now complete.
func (g *generation) onReport(w *tracker.Worker, r *coordpb.Report) {
	rank := g.rank(w)
	reports := g.steps[ids.Step(r.Step)]
	if rank < 0 || reports == nil || reports.reports[rank] != nil {
		w.Close(codes.InvalidArgument, "%s reports step %d of generation %d, which it was not asked for",
			w, r.Step, r.Generation)
		return
	}
	if t, first := g.oldestStep(); t < ids.Step(r.Step) && first.reports[rank] == nil && !injected.Enabled(injected.AcceptReportOutOfOrder) {
		w.Close(codes.InvalidArgument, "%s reports step %d before step %d", w, r.Step, t)
		return
	}
	if err := audit.CheckReport(r); err != nil {
		w.Close(codes.InvalidArgument, "%s reports step %d with %v", w, r.Step, err)
		return
	}
	g.recordProgress(ids.Step(r.Step), reports, rank, len(reports.assigned[rank]), 0)
	g.measureSpeed(w, reports, rank, r)
	g.addReport(ids.Step(r.Step), reports, rank, r)
}

// addReport puts a rank'w report with the others; with the last one the step is complete.
func (g *generation) addReport(t ids.Step, reports *stepReports, rank int, r *coordpb.Report) {
	g.recordProgress(t, reports, rank, len(reports.assigned[rank]), 0)
	reports.beganAt[rank], reports.reportedAt[rank] = g.computingSince(reports, rank), time.Now()
	g.free[rank] = reports.reportedAt[rank]
	reports.reports[rank] = r
	if reports.count == 0 {
		reports.firstReport = time.Now()
	}
	if reports.count++; reports.count == len(g.ranks) {
		g.completeStep(t, reports)
	}
}

// completeStep proposes a step that every rank has reported, with the steps before it that wait for
// it, or puts it with them. Ranks report in order and a step needs all of them, so steps become
// complete in order too.
func (g *generation) completeStep(t ids.Step, reports *stepReports) {
	if !g.outcomesAgree(t, reports) || !g.contributionsAgree(t, reports) {
		return
	}
	g.updateWorkerStats(reports)
	g.trace(t, reports)
	g.run.lastReduce = max(0, reports.firstReport.Sub(reports.waitingSince))
	attach := g.attachingRank(t)
	first := reports.reports[max(0, attach)]
	if attach >= 0 && !g.checkState(t, g.ranks[attach], first) {
		return
	}
	now := time.Now()
	p := g.run.job.Plan(t)
	e := &fsmpb.StepCommitted{
		Generation:   uint64(g.number),
		Step:         int64(t),
		BatchDigest:  p.Digest[:],
		StateDigest:  first.StateDigest,
		LossSum:      first.LossSum,
		Tokens:       first.Tokens,
		LearningRate: first.LearningRate,
		GradNorm:     first.GradNorm,
		Seconds:      now.Sub(g.run.lastStep).Seconds(),
		Workers:      int32(len(g.ranks)),
	}
	g.run.lastStep = now
	delete(g.steps, t)
	if attach < 0 {
		g.pending = append(g.pending, e)
		return
	}
	e.Earlier, g.pending = g.pending, nil
	if g.run.statesAreBlobs() {
		g.offerState(e)
		return
	}
	e.State = first.State
	g.propose(&proposal{entry: entry.StepCommitted(e)})
}

// checkState checks that the state that a worker was to attach or to store is here, and is the one
// that it reports; else it expels the worker.
func (g *generation) checkState(t ids.Step, w *tracker.Worker, r *coordpb.Report) bool {
	if g.run.statesAreBlobs() {
		if g.blobs.Has(ids.Blob{Digest: ids.Digest(r.StateDigest), Size: int64(g.run.job.Spec.StateSize())}) {
			return true
		}
		g.run.evict(w, "%s was to store the state after step %d, of which it reports the digest %x, and has not",
			w, t, r.StateDigest)
		return false
	}
	got := ids.Sum(r.State)
	if string(got[:]) == string(r.StateDigest) {
		return true
	}
	g.run.evict(w, "%s attached to step %d a state with digest %s, its report says %x", w, t, got.Short(), r.StateDigest)
	return false
}

// offerState asks the replicas to take the state after a complete step, which is here. With no
// other replicas it proposes the step at once.
func (g *generation) offerState(e *fsmpb.StepCommitted) {
	e.StateSize = int64(g.run.job.Spec.StateSize())
	if g.node.Alone() {
		g.propose(&proposal{entry: entry.StepCommitted(e)})
		return
	}
	g.offer = e
	g.propose(&proposal{entry: entry.StateOffered(e)})
}

// commitOffer proposes the step whose state is offered, once a majority has it.
func (g *generation) commitOffer() {
	if g.offer == nil {
		return
	}
	e := g.offer
	offer := g.node.Status().Offer
	if offer == nil || offer.Step != ids.Step(e.Step) || offer.Generation != g.number {
		return // it is on its way to the log
	}
	enough, err := g.blobs.HeldByQuorum(*offer)
	if err != nil {
		g.logger.Debug("offered state not settled", "step", e.Step, "reason", err)
		return
	}
	if enough {
		g.offer = nil
		g.propose(&proposal{entry: entry.StepCommitted(e)})
	}
}

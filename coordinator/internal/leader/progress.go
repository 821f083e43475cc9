package leader

import (
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
)

// onProgress records which micro-batches a rank has computed, so that a retry can reuse them.
func (g *generation) onProgress(w *tracker.Worker, p *coordpb.Progress) {
	rank := g.rank(w)
	t := ids.Step(p.Step)
	if reports := g.steps[t]; rank >= 0 && reports != nil {
		g.recordProgress(t, reports, rank, int(p.Done), int(p.InProgress))
		reports.recordPass(int(p.Pass))
	}
}

// recordPass restarts the all-reduce timeout when a rank begins a later pass. The number of passes
// is bounded, so a worker cannot extend the step indefinitely.
func (r *stepReports) recordPass(pass int) {
	if pass > r.pass && pass <= r.kind.maxPasses() && r.count == 0 {
		r.pass = pass
		r.waitingSince = time.Now()
	}
}

// holder is a worker that has cached, or is computing, a micro-batch's contribution.
type holder struct {
	id      string
	started bool // The computation is still in progress.
}

// recordProgress records that a rank has finished its first done micro-batches and is computing the
// next started ones.
func (g *generation) recordProgress(t ids.Step, reports *stepReports, rank, done, started int) {
	list := reports.assigned[rank]
	done = min(max(done, reports.done[rank]), len(list))
	started = min(max(started, 0), len(list)-done)
	if g.run.holders[t] == nil {
		g.run.holders[t] = map[int]holder{}
	}

	doneBefore := reports.done[rank]
	for i, micro := range list[doneBefore : done+started] {
		h := holder{id: g.ranks[rank].ID, started: doneBefore+i >= done}
		other := g.run.holders[t][micro]
		cachedByOther := other.id != "" && !other.started
		if h.started && cachedByOther && g.workers.IsReady(other.id) {
			continue // Another worker already has the result.
		}
		g.run.holders[t][micro] = h
	}

	reports.done[rank] = done
	if done == len(list) && !reports.computed[rank] {
		reports.computed[rank] = true
		reports.waitingSince = time.Now()
		reports.computedAt[rank] = reports.waitingSince
	}
}

// maxCached limits the cache entries read from one message, which could otherwise block the event
// loop with millions of them.
const maxCached = 1 << 16

// recordCached records the contributions that a worker cached under the previous leader.
func (jr *jobRun) recordCached(w *tracker.Worker, list []*coordpb.CachedContribution) {
	// Workers run ahead of the log by the commit window plus the commit interval. If slow uploads have
	// spaced the commits further, the later contributions may be recomputed.
	status := jr.node.Status()
	last := status.Step + ids.Step(jr.cfg.CommitWindow) + ids.Step(jr.commitInterval())
	for _, h := range list[:min(len(list), maxCached)] {
		t := ids.Step(h.Step)
		micro := int(h.MicroBatch)
		if t <= status.Step || t > min(last, status.TotalSteps) {
			continue
		}
		if micro < 0 || micro >= jr.kindOf(t).maxMicroBatches() {
			continue
		}

		other := jr.holders[t][micro]
		if jr.workers.IsReady(other.id) && (h.InProgress || !other.started) {
			continue
		}
		if jr.holders[t] == nil {
			jr.holders[t] = map[int]holder{}
		}
		jr.holders[t][micro] = holder{w.ID, h.InProgress}
	}
}

// cachedContributions maps the micro-batches of step t to the ranks that have cached them, or are
// still computing them, from an abandoned attempt.
func (g *generation) cachedContributions(t ids.Step, microBatches int) (held, started map[int]int) {
	if len(g.run.holders[t]) == 0 {
		return nil, nil
	}

	ranks := make(map[string]int, len(g.ranks))
	for r, w := range g.ranks {
		ranks[w.ID] = r
	}

	held = map[int]int{}
	started = map[int]int{}
	for micro, h := range g.run.holders[t] {
		if micro >= microBatches {
			continue
		}
		r, isMember := ranks[h.id]
		if !isMember {
			continue
		}
		if h.started {
			started[micro] = r
		} else {
			held[micro] = r
		}
	}

	return held, started
}

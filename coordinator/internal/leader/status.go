package leader

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/format"
)

// emit puts an Event on the statusCache. w is nil where the Event is one of a generation.
func (jr *jobRun) emit(kind string, w *tracker.Worker, reason string) {
	status := jr.node.Status()
	e := &coordpb.ClusterEvent{
		Kind:       kind,
		Job:        jr.jobID,
		Step:       int64(status.Step),
		Generation: uint64(status.Generation),
		Reason:     reason,
		Workers:    int32(len(jr.workers.Ready())),
	}
	if w != nil {
		e.Worker, e.Host = w.ID, w.Host
	} else if jr.gen != nil {
		e.Workers = int32(len(jr.gen.ranks))
	}
	jr.statusCache.AddEvent(e)
	jr.publishedAt = time.Time{} // the workers are others now
}

// publishStatus puts the workers on the statusCache as they are now, if it is time to.
func (l *Leader) publishStatus(now time.Time) {
	if now.Sub(l.publishedAt) < publishInterval {
		return
	}
	l.publishedAt = now
	p := &coordpb.Cluster{
		Ready:    int32(len(l.workers.Ready())),
		Required: int32(l.run.requiredWorkers()),
		Waiting:  l.waitReason(),
	}
	if l.run.gen != nil {
		p.Generation = uint64(l.run.gen.number)
	}
	if e := l.run.eval; e != nil {
		p.Evaluation = &coordpb.EvaluationProgress{
			Step: int64(e.step), Done: int64(e.done()), Examples: int64(len(e.outputs)),
		}
	}
	for _, w := range l.workers.All() {
		info := w.Describe(now)
		if l.run.gen != nil && l.run.gen.rank(w) >= 0 {
			info.State, info.Reason, info.Rank = "working", "", int32(l.run.gen.rank(w))
		} else if l.run.job == nil {
			info.State = "idle"
		}
		p.Workers = append(p.Workers, info)
	}
	slices.SortFunc(p.Workers, func(a, b *coordpb.Worker) int {
		// Rank -1 comes last.
		return cmp.Or(cmp.Compare(uint32(a.Rank), uint32(b.Rank)), cmp.Compare(a.Id, b.Id))
	})
	l.statusCache.SetCluster(p)
}

// waitReason says what the job at hand waits for, and how to end that; "" if for nothing.
func (l *Leader) waitReason() string {
	missing := l.run.requiredWorkers() - len(l.run.available())
	switch {
	case l.loading != "":
		return "the coordinator reads the next job's model and data"
	case l.run.job == nil || l.run.gen != nil || missing <= 0:
		return ""
	}
	return fmt.Sprintf("waiting for %s; start one with dpt-worker --coord %s",
		format.Count(missing, "worker"), l.cfg.WorkerAddr)
}

// trace puts the course of a step on the statusCache that all ranks have reported.
func (g *generation) trace(t ids.Step, reports *stepReports) {
	p := &coordpb.StepTrace{
		Job: g.run.jobID, Step: int64(t), Generation: uint64(g.number), Completed: time.Now().UnixNano(),
	}
	for r, s := range g.ranks {
		w := &coordpb.WorkerTrace{
			Id:       s.ID,
			Host:     s.Host,
			Computed: reports.computedAt[r].UnixNano(),
			Reported: reports.reportedAt[r].UnixNano(),
		}
		// A worker may have computed its part already in a generation that was abandoned.
		w.Began = min(reports.beganAt[r].UnixNano(), w.Computed)
		for _, i := range reports.assigned[r] {
			w.Rows += int64(reports.costs[i])
		}
		p.Workers = append(p.Workers, w)
	}
	g.statusCache.AddTrace(p)
}

const (
	// workersWait is how long a job may lack workers before the leader says so, and
	// workersInterval how often it says it again.
	workersWait     = 5 * time.Second
	workersInterval = 30 * time.Second
)

// warnIfWaiting says that the job waits for workers, and how to start one.
func (l *Leader) warnIfWaiting(now time.Time) {
	need := l.run.requiredWorkers()
	if l.run.job == nil || l.run.gen != nil || len(l.run.available()) >= need {
		l.nextWarning = now.Add(workersWait)
		return
	}
	if now.Before(l.nextWarning) {
		return
	}
	l.nextWarning = now.Add(workersInterval)
	l.logger.Warn("waiting for workers; start one with dpt-worker --coord "+l.cfg.WorkerAddr,
		"ready", len(l.run.available()), "want", need, "step", l.committedStep())
}

package coordinator

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/model/tiny"
)

// How workers come and go.

func (c *controller) onHello(s *session) {
	same, err := c.roster.conflict(s)
	if err != nil {
		s.close(codes.FailedPrecondition, "%s", err)
		return
	}
	if same != nil {
		// The same process again: its old stream is dead and we have not noticed yet.
		c.drop(same, errors.New("it connected again"))
		same.close(codes.Aborted, "worker %s connected again", same.id)
	}
	c.roster.add(s)
	c.welcome(s)
}

// welcome tells the worker about the job, or that there is none now.
func (c *controller) welcome(s *session) {
	if c.job == nil {
		s.send(idleMessage(c.cfg))
		return
	}
	s.send(welcomeMessage(c.cfg, c.jobID, c.job))
}

// onReady enlists a worker that holds the job's model and computes the job's bits, and refuses
// another.
func (c *controller) onReady(s *session, r *coordpb.Ready) {
	if c.job == nil || r.JobId != c.jobID || s.unfit != "" {
		return // it answers the welcome to a job that is over, or that it does not fit
	}
	got, err := ids.DigestOf(r.ModelDigest)
	if err != nil {
		s.close(codes.InvalidArgument, "%s: model %v", s, err)
		return
	}
	s.probes, s.stalls = true, true
	if want := c.job.ModelDigest; got != want {
		c.refuse(s, "worker %s has model %q with digest %s, the job's model %q has digest %s",
			s.id, tiny.NameOf(r.ModelName), got.Short(), tiny.NameOf(c.job.Spec.Model), want.Short())
		return
	}
	if s.ready {
		return
	}
	if !c.fitsNumerics(s, r.Numerics) {
		return
	}
	s.engine, s.numerics = r.Engine, r.Numerics
	if !c.tellOtherNumerics(s) {
		return
	}
	c.roster.enlist(s)
	c.noteHeld(s, r.Cached)
	c.restNewcomer(s)
	c.probeAddress(s)
	c.logger.Info("worker joined", "worker", s.id, "host", s.host, "engine", shortEngine(s.engine),
		"ready", len(c.roster.ready), "want", c.cfg.Nodes)
	c.note("joined", s, "")
	c.rejoin()
}

// shortEngine is the name of a worker's engine without why it was chosen.
func shortEngine(name string) string {
	short, _, _ := strings.Cut(name, " (")
	return short
}

// refuse sends a worker away that does not fit the job. Where there are other jobs it stays for
// them.
func (c *controller) refuse(s *session, format string, args ...any) {
	why := fmt.Errorf(format, args...)
	c.logger.Error("worker refused", "worker", s.id, "host", s.host, "version", s.version, "reason", why)
	c.note("refused", s, why.Error())
	if !c.cfg.Queue {
		s.close(codes.FailedPrecondition, "%s", why)
		return
	}
	s.unfit = why.Error()
	if s.probes {
		s.send(noticeMessage(s.unfit + "; this worker waits for the next job"))
	}
}

// failUnfitJob fails a queue's job that too many of the workers cannot take part in, if others do
// not come for deciderGrace.
func (c *controller) failUnfitJob(now time.Time) {
	unfit := c.roster.unfit()
	all := len(c.roster.sessions)
	need := c.neededWorkers()
	if c.job == nil || c.gen != nil || len(unfit) == 0 || all < need || all-len(unfit) >= need {
		c.unfitSince = time.Time{}
		return
	}
	if c.unfitSince.IsZero() {
		c.unfitSince = now
	}
	if now.Sub(c.unfitSince) >= deciderGrace {
		c.failJob(0, fmt.Sprintf("%d of %d workers cannot take part, %d are needed: %s",
			len(unfit), all, need, unfit[slices.Min(slices.Collect(maps.Keys(unfit)))]))
	}
}

// onLeft drops a session that is over, whatever the reason.
func (c *controller) onLeft(s *session, why error) {
	if why == nil {
		why = errors.New("its session ended")
	}
	c.roster.noteEnd(s)
	c.drop(s, why)
}

// drop forgets the session and ends the generation it was part of.
func (c *controller) drop(s *session, why error) {
	c.roster.remove(s)
	if s.ready {
		c.logger.Warn("worker left", "worker", s.id, "host", s.host, "reason", why, "ready", len(c.roster.ready))
		c.note("left", s, why.Error())
	} else {
		c.logger.Debug("session ended before the worker was ready", "worker", s.id, "reason", why)
	}
	if c.gen != nil && c.gen.rank(s) >= 0 {
		c.endGeneration(fmt.Errorf("%s left: %w", s, why))
	}
}

// expel ends a worker's session for good and with it the generation.
func (c *controller) expel(s *session, format string, args ...any) {
	why := fmt.Errorf(format, args...)
	c.logger.Error("worker expelled", "worker", s.id, "host", s.host, "reason", why)
	c.note("evicted", s, why.Error())
	s.close(codes.FailedPrecondition, "%s", why)
	c.roster.noteEnd(s)
	c.drop(s, why)
}

// dropSilent ends sessions that have not been heard for the heartbeat timeout.
func (c *controller) dropSilent() {
	limit := c.cfg.HeartbeatTimeout
	for _, s := range c.roster.silent(time.Now().Add(-limit)) {
		s.close(codes.Unavailable, "%s was not heard for %v", s, limit)
		c.roster.noteEnd(s)
		c.drop(s, fmt.Errorf("not heard for %v", limit))
	}
}

// available are the workers that can take part in a generation now.
func (c *controller) available() []*session {
	least := c.neededWorkers()
	if c.tie != nil {
		least = len(c.roster.ready) // whoever can decide
	}
	list := c.roster.largestGroup(time.Now(), least)
	if rest := c.withoutFailing(list); len(rest) >= c.cfg.MinNodes {
		return rest
	}
	return list
}

// dismissWorkers tells every worker how this replica's leading ended: the job finished, it failed,
// or the worker may look for the next leader.
func (c *controller) dismissWorkers(err error) {
	status := c.node.Status()
	for _, s := range c.roster.sessions {
		switch {
		case err == nil && status.Failure != nil:
			s.end(jobFailedError(status.Failure))
		case err == nil:
			s.send(finishMessage(status.Step))
		case c.failed != nil:
			s.close(codes.Aborted, "the job failed: %v", err)
		default:
			s.close(codes.Unavailable, "%s does not lead any more, after step %d", c.node.ID(), status.Step)
		}
	}
}

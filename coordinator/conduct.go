package coordinator

import (
	"fmt"
	"net"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/injected"
)

// Which workers take part: those whose ring address the others reach, and that do not break one
// ring after the other. The others rest, ever longer, and then get another chance.

// complaint is a worker's word that its part in a generation has failed.
type complaint struct {
	by    *session
	about *session // the ring neighbour that it failed with; nil if it names none
	text  string
	stall bool // the ring did not break, it stood still
}

// probe is the question to some workers whether they reach the ring address of another one.
type probe struct {
	since time.Time
	asked map[*session]bool // those that have not answered
	why   string            // why one of them does not reach it; "" if nobody has said so
}

// probeAddress has a few others try the ring address of a worker before it takes part. Where there
// are no others, the first ring tells.
func (c *controller) probeAddress(s *session) {
	s.probe, s.unreached = nil, ""
	at, _ := c.roster.place(s.id)
	p := &probe{since: time.Now(), asked: map[*session]bool{}}
	for i := range c.roster.ready {
		o := c.roster.ready[(at+1+i)%len(c.roster.ready)]
		if o != s && o.probes && !o.standsDown && len(p.asked) < probers {
			p.asked[o] = true
			o.send(probeMessage(s.addr))
		}
	}
	if len(p.asked) > 0 {
		s.probe = p
	}
}

// onProbed takes a worker's answer to a probe.
func (c *controller) onProbed(by *session, m *coordpb.ProbeResult) {
	for _, s := range c.roster.ready {
		if s.addr != m.RingAddr || s.probe == nil || !s.probe.asked[by] {
			continue
		}
		delete(s.probe.asked, by)
		if m.Error == "" {
			s.probe = nil
		} else {
			s.probe.why = fmt.Sprintf("%s: %s", by, clipReason(m.Error))
		}
		c.settleProbe(s)
	}
	c.rejoin()
}

// settleProbe ends a probe that nobody is left to answer. One that reaches the address suffices;
// silence accuses nobody.
func (c *controller) settleProbe(s *session) {
	p := s.probe
	if p == nil {
		return
	}
	for o := range p.asked {
		if !c.roster.has(o) {
			delete(p.asked, o)
		}
	}
	if len(p.asked) > 0 && time.Since(p.since) < probeGrace {
		return
	}
	if s.probe = nil; p.why == "" || injected.Enabled(injected.SkipQuarantine) {
		return
	}
	s.unreached = p.why
	s.rest(false)
	c.logger.Warn("worker rests: the others do not reach its ring address", "worker", s.id, "host", s.host,
		"ring", s.addr, "rests", s.remainingRest(), "reason", p.why)
	s.send(noticeMessage(fmt.Sprintf("the other workers do not reach this one at %s, so it takes no part (%s); "+
		"--advertise gives another address; trying again in %v", s.addr, p.why, s.remainingRest())))
}

// probeAgain settles old probes, and tries the addresses again of workers that have rested.
func (c *controller) probeAgain(now time.Time) {
	for _, s := range c.roster.ready {
		if s.probe != nil {
			c.settleProbe(s)
		} else if s.unreached != "" && !s.restsUntil.After(now) {
			c.probeAddress(s)
		}
	}
}

// complain notes why a worker's part in the present generation, or in the one that has just ended,
// has failed. Only a ring's members know.
func (c *controller) complain(s *session, g *generation, m *coordpb.Failure) {
	if m.Propagated || g.rank(s) < 0 || injected.Enabled(injected.SkipQuarantine) {
		return
	}
	k := complaint{by: s, text: m.Error}
	for _, o := range g.ranks {
		if o.id == m.PeerId {
			k.about = o
		}
	}
	if len(c.complaints) < 2*len(g.ranks) {
		c.complaints = append(c.complaints, k)
	}
}

// settleComplaints has the workers rest that the last generation has failed with, before the next
// one is formed. Of two neighbours that fail with each other it is the one that has failed with
// more workers, or has broken more rings, or is newer.
func (c *controller) settleComplaints() {
	for _, k := range c.complaints {
		if k.about != nil && k.about != k.by {
			k.by.quarrel(k.about)
			k.about.quarrel(k.by)
		}
	}
	why, stalled := map[*session]string{}, false
	for _, k := range c.complaints {
		stalled = stalled || k.stall
		if !c.roster.has(k.by) || k.about != nil && !c.roster.has(k.about) {
			continue // its end explains the failure
		}
		suspect := k.by
		if k.about != nil && k.about.isSuspectBeside(k.by) {
			suspect = k.about
		}
		if !suspect.standsDown && why[suspect] == "" {
			why[suspect] = fmt.Sprintf("%s: %s", k.by, k.text)
		}
	}
	c.complaints = nil
	for s, text := range why {
		if s.rest(c.lastGen.worked && !stalled); s.remainingRest() > 0 {
			c.logger.Warn("worker rests: rings fail with it", "worker", s.id, "host", s.host,
				"rests", s.remainingRest(), "reason", text)
		}
	}
}

// quarrel notes that a ring has failed between two workers.
func (a *attendance) quarrel(with *session) {
	if a.quarrels == nil {
		a.quarrels = map[string]bool{}
	}
	a.quarrels[with.id] = true
}

// isSuspectBeside reports whether s, rather than o, is why a ring has failed between them.
func (s *session) isSuspectBeside(o *session) bool {
	switch {
	case len(s.quarrels) != len(o.quarrels):
		return len(s.quarrels) > len(o.quarrels)
	case s.delays != o.delays:
		return s.delays > o.delays
	}
	return s.readyAt.After(o.readyAt)
}

// rest has a worker stay out for a time that doubles with each call, but not the first time if that
// is forgiven.
func (a *attendance) rest(forgiven bool) {
	a.delays++
	a.steady = 0
	times := a.delays
	if forgiven {
		times--
	}
	if times > 0 {
		a.restsUntil = time.Now().Add(restAfter(times))
	}
}

// restAfter is how long a worker stays out the given time, from 1.
func restAfter(times int) time.Duration { return min(firstRest<<min(times-1, 10), maxRest) }

// remainingRest is how long the worker still stays out.
func (a *attendance) remainingRest() time.Duration {
	return max(0, time.Until(a.restsUntil)).Round(time.Millisecond)
}

// earlyEnds counts the workers of one machine that have ended soon after they were ready.
type earlyEnds struct {
	count int
	last  time.Time
}

// machine is the host of a worker's ring address.
func (s *session) machine() string {
	host, _, err := net.SplitHostPort(s.addr)
	if err != nil {
		return s.addr
	}
	return host
}

// noteEnd counts the end of a worker that has not worked for long.
func (r *roster) noteEnd(s *session) {
	now := time.Now()
	if !s.ready || s.done >= steadySteps || now.Sub(s.readyAt) > earlyAge {
		return
	}
	for machine, e := range r.early {
		if now.Sub(e.last) > earlyMemory {
			delete(r.early, machine)
		}
	}
	e := r.early[s.machine()]
	r.early[s.machine()] = earlyEnds{e.count + 1, now}
}

// restNewcomer has a worker rest before it takes part if workers of its machine end early again and
// again.
func (c *controller) restNewcomer(s *session) {
	n := c.roster.early[s.machine()].count
	if n < 2 {
		return
	}
	s.restsUntil = time.Now().Add(restAfter(n - 1))
	c.logger.Warn("worker rests: workers of its machine have ended soon after they joined",
		"worker", s.id, "host", s.host, "times", n, "rests", s.remainingRest())
}

package coordinator

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/internal/injected"
)

// isAudited reports whether a micro-batch of a step is computed twice. A share of all are; which
// ones depends on seed, step and index alone.
func isAudited(seed uint64, step ids.Step, micro int, share float64) bool {
	var b [24]byte
	binary.LittleEndian.PutUint64(b[:], seed)
	binary.LittleEndian.PutUint64(b[8:], uint64(step))
	binary.LittleEndian.PutUint64(b[16:], uint64(micro))
	h := sha256.Sum256(b[:])
	return float64(binary.LittleEndian.Uint64(h[:])>>11)/(1<<53) < share
}

// auditedMicroBatches are the micro-batches of a step of n that a second rank computes.
func (c *controller) auditedMicroBatches(t ids.Step, n int) map[int]bool {
	if c.cfg.Audit <= 0 || len(c.gen.ranks) < 2 {
		return nil
	}
	list := map[int]bool{}
	for i := range n {
		if isAudited(c.job.Spec.Seed, t, i, c.cfg.Audit) && c.disputeAbout(t, i) == nil {
			list[i] = true
		}
	}
	return list
}

// dispute is about one micro-batch for which workers claim different things, or one claims that it
// cannot be computed. The step is done again, with the micro-batch in the hands of a worker that
// has not claimed anything yet, until two agree: whoever claims otherwise computes wrongly. It is
// the leader's alone; the next leader discovers it again.
type dispute struct {
	claims
	step  ids.Step
	micro int
	text  string // how it fails, if anybody claims so
	shown bool   // on the board
}

func (d *dispute) String() string {
	return fmt.Sprintf("micro-batch %d of step %d: %s", d.micro, d.step, &d.claims)
}

// withoutFailing leaves out workers that claim that a disputed micro-batch cannot be computed: they
// would break every ring they are in.
func (c *controller) withoutFailing(list []*session) []*session {
	return slices.DeleteFunc(slices.Clone(list), func(s *session) bool {
		return slices.ContainsFunc(c.disputes, func(d *dispute) bool { return d.by[s.id].fails })
	})
}

// disputeAbout returns the open dispute about a micro-batch; nil if there is none.
func (c *controller) disputeAbout(step ids.Step, micro int) *dispute {
	for _, d := range c.disputes {
		if d.step == step && d.micro == micro {
			return d
		}
	}
	return nil
}

// openDispute returns the dispute about a micro-batch, a new one if none is open. It forgets those
// of steps that were settled without them.
func (c *controller) openDispute(step ids.Step, micro int) *dispute {
	committed := c.committedStep()
	c.disputes = slices.DeleteFunc(c.disputes, func(d *dispute) bool { return d.step <= committed })
	d := c.disputeAbout(step, micro)
	if d == nil {
		d = &dispute{step: step, micro: micro}
		c.disputes = append(c.disputes, d)
	}
	return d
}

// closeDispute forgets a dispute.
func (c *controller) closeDispute(d *dispute) {
	c.disputes = slices.DeleteFunc(c.disputes, func(o *dispute) bool { return o == d })
}

// contributionsAgree checks that all contributions to a complete step that more than one worker has
// computed agree, before it is proposed. If not, or if the step settles a dispute against one of
// its ranks, the step is abandoned.
func (c *controller) contributionsAgree(t ids.Step, reports *stepReports) bool {
	digests, ok := c.reportedDigests(t, reports)
	if !ok {
		return false
	}
	var micros []int
	for micro := range digests {
		micros = append(micros, micro)
	}
	slices.Sort(micros)

	// Workers keep their contributions, and with them what they claim. So all claims count before
	// one of them ends the generation: the next reports would bring the same.
	var open []*dispute
	for _, micro := range micros {
		differ := false
		for _, d := range digests[micro] {
			differ = differ || d.digest != digests[micro][0].digest
		}
		if !differ && c.disputeAbout(t, micro) == nil {
			continue
		}
		d := c.openDispute(t, micro)
		for _, r := range digests[micro] {
			d.add(c.gen.ranks[r.rank], claim{digest: r.digest})
		}
		open = append(open, d)
	}
	for _, wantDecided := range []bool{true, false} {
		for _, d := range open {
			if _, decided := d.verdict(); decided == wantDecided && !c.settleDispute(d) {
				return false
			}
		}
	}
	return true
}

// rankDigest is the digest of a contribution that a rank reports.
type rankDigest struct {
	rank   int
	digest ids.Digest
}

// reportedDigests are the digests of contributions to a step, by micro-batch, in the order of the
// ranks. A rank that does not report the ones that it was asked for is expelled.
func (c *controller) reportedDigests(t ids.Step, reports *stepReports) (list map[int][]rankDigest, ok bool) {
	list = map[int][]rankDigest{}
	for rank, r := range reports.reports {
		s, want := c.gen.ranks[rank], reports.digests[rank]
		if len(r.Contributions) != len(want) {
			c.expel(s, "%s reports the digests of %d contributions to step %d, want %d",
				s, len(r.Contributions), t, len(want))
			return nil, false
		}
		for _, p := range r.Contributions {
			micro := int(p.MicroBatch)
			d, err := ids.DigestOf(p.Digest)
			again := slices.ContainsFunc(list[micro], func(o rankDigest) bool { return o.rank == rank })
			if again || err != nil || !want[micro] {
				c.expel(s, "%s reports a contribution of micro-batch %d to step %d that it was not asked for, "+
					"or a bad digest of it", s, micro, t)
				return nil, false
			}
			list[micro] = append(list[micro], rankDigest{rank, d})
		}
	}
	return list, true
}

// claimFailure takes a worker's word that a micro-batch cannot be computed. Another worker is asked
// before the job is given up: a broken machine makes numbers that are none, too.
func (c *controller) claimFailure(s *session, f *coordpb.Failure) {
	step, micro := ids.Step(f.Step), int(f.MicroBatch)-1
	status := c.node.Status()
	if c.job == nil || f.Generation <= uint64(status.FirstGeneration) {
		return // of a job that is over
	}
	if step <= status.Step {
		return // others have computed it
	}
	if injected.Enabled(injected.TrustSingleFailure) {
		c.failJob(step, f.Error)
		return
	}
	// What is true of a micro-batch of a step is true in every generation. Only a worker that was
	// dealt it can know.
	if !slices.Contains(c.dealt[step][s], micro) {
		s.close(codes.InvalidArgument, "%s claims that micro-batch %d of step %d cannot be computed, "+
			"which it was not asked for", s, micro, step)
		return
	}
	d := c.openDispute(step, micro)
	d.add(s, claim{fails: true})
	if d.text == "" {
		d.text = f.Error
	}
	c.settleDispute(d)
}

// showDispute puts a dispute on the board, once, with each worker that takes part.
func (c *controller) showDispute(d *dispute) {
	if d.shown || d.unanimous() {
		return
	}
	d.shown = true
	for _, id := range d.who {
		if s := c.roster.sessions[id]; s != nil {
			c.note("disputed", s, d.String())
		}
	}
}

// settleDispute closes an open dispute if the claims allow it, and otherwise has the step done
// again. It reports whether the present generation may go on, and with it the step.
func (c *controller) settleDispute(d *dispute) (goOn bool) {
	c.showDispute(d)
	right, decided := d.verdict()
	if !decided {
		notAsked := func(s *session) bool { return !d.has(s) }
		if slices.ContainsFunc(c.available(), notAsked) {
			if c.gen != nil {
				c.endGeneration(fmt.Errorf("%s; another worker computes it", d))
				c.regroupNow()
			}
			return false
		}
		if c.awaitDecider(d.who, errors.New(d.String()), func() { c.settleDispute(d) }) {
			return false
		}
		if c.closeDispute(d); len(d.who) > 1 || !d.by[d.who[0]].fails {
			c.fail("%s; nobody is left to decide who is right", d)
			return false
		}
		right = d.by[d.who[0]] // there is nobody else to ask
	}
	c.closeDispute(d)
	if right.fails {
		c.failJob(d.step, d.text)
		return false
	}
	return c.expelLiars(d.String(), &d.claims, right)
}

// Package audit detects workers that compute incorrect results. Results are deterministic, so two
// correct workers always produce the same digest. The package selects work for duplicate
// computation, validates reports and resolves disagreements by vote. The leader acts on the result.
package audit

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
)

// Sampled reports whether a micro-batch is audited. It selects the given fraction pseudo-randomly,
// as a pure function of its arguments.
func Sampled(seed uint64, step ids.Step, micro int, fraction float64) bool {
	var b [24]byte
	binary.LittleEndian.PutUint64(b[:], seed)
	binary.LittleEndian.PutUint64(b[8:], uint64(step))
	binary.LittleEndian.PutUint64(b[16:], uint64(micro))
	h := sha256.Sum256(b[:])
	top53Bits := binary.LittleEndian.Uint64(h[:]) >> 11 // A float64 holds them exactly.
	return float64(top53Bits)/(1<<53) < fraction
}

// Claim is a worker's result for a unit of work: a digest, or a failure.
type Claim struct {
	Digest ids.Digest
	Fails  bool
}

func (c Claim) String() string {
	if c.Fails {
		return "that it cannot be computed"
	}
	return "digest " + c.Digest.Short()
}

// Claims collects the claims about one unit of work. The zero value is empty.
//
// Digests are comparable only within a numerics class, so the first one determines the class that
// may vote. If the first claim is a failure, any class may confirm or refute it.
type Claims struct {
	Workers  []string // Worker IDs in order of arrival.
	ByWorker map[string]Claim
	Names    map[string]string // Worker descriptions for error messages.

	identities map[string]string // The identity of the worker that made each claim.

	first    *Claim // The first digest, if any.
	numerics string // The class that computed it.
}

// Add records a worker's claim, replacing its previous one. It ignores an incomparable digest.
func (c *Claims) Add(w *tracker.Worker, claim Claim) {
	switch {
	case claim.Fails:
	case !c.acceptsClass(w):
		return
	case c.first == nil:
		c.first = &claim
		c.numerics = w.Numerics
	case w.Numerics != c.numerics:
		claim = *c.first // Both refute the failure.
	}

	if c.ByWorker == nil {
		c.ByWorker = map[string]Claim{}
		c.Names = map[string]string{}
		c.identities = map[string]string{}
	}

	id := c.idOf(w)
	if _, ok := c.ByWorker[id]; !ok {
		c.Workers = append(c.Workers, id)
	}

	c.ByWorker[id] = claim
	c.Names[id] = w.String()
	c.identities[id] = w.Identity()
}

// idOf returns the ID under which the claim of w is recorded. A worker with a key may gain or lose
// a suffix when it reconnects, which must not give it a second vote.
func (c *Claims) idOf(w *tracker.Worker) string {
	for _, id := range c.Workers {
		if w.Key != "" && c.identities[id] == w.Identity() {
			return id
		}
	}
	return w.ID
}

// Author returns the connected worker that made the claim with the given ID, or nil. It may have
// another ID by now, and another worker may have this one.
func (c *Claims) Author(id string, connected map[string]*tracker.Worker) *tracker.Worker {
	for _, w := range connected {
		if w.Identity() == c.identities[id] {
			return w
		}
	}
	return nil
}

// CanVote reports whether w has made no claim yet and its result would be comparable.
func (c *Claims) CanVote(w *tracker.Worker) bool {
	_, voted := c.ByWorker[c.idOf(w)]
	return !voted && c.acceptsClass(w)
}

func (c *Claims) acceptsClass(w *tracker.Worker) bool {
	return c.first == nil || w.Numerics == c.numerics || c.ByWorker[c.Workers[0]].Fails
}

// Unanimous reports whether all claims are equal.
func (c *Claims) Unanimous() bool {
	for _, o := range c.ByWorker {
		if o != c.ByWorker[c.Workers[0]] {
			return false
		}
	}
	return true
}

// Verdict returns the claim with a strict plurality of at least two votes.
func (c *Claims) Verdict() (winner Claim, decided bool) {
	votes := map[Claim]int{}
	for _, claim := range c.ByWorker {
		votes[claim]++
	}

	for claim, count := range votes {
		if count < 2 {
			continue
		}

		decided = true
		for other, otherCount := range votes {
			if other != claim && otherCount >= count {
				decided = false
			}
		}

		if decided {
			return claim, true
		}
	}

	return Claim{}, false
}

func (c *Claims) String() string {
	var list []string
	for _, id := range c.Workers {
		list = append(list, fmt.Sprintf("%s says %s", c.Names[id], c.ByWorker[id]))
	}
	return strings.Join(list, ", ")
}

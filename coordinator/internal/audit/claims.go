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

// Sampled reports whether a micro-batch of a step is computed twice. A fraction of all are; which
// ones depends on seed, step and index alone.
func Sampled(seed uint64, step ids.Step, micro int, fraction float64) bool {
	var b [24]byte
	binary.LittleEndian.PutUint64(b[:], seed)
	binary.LittleEndian.PutUint64(b[8:], uint64(step))
	binary.LittleEndian.PutUint64(b[16:], uint64(micro))
	h := sha256.Sum256(b[:])
	return float64(binary.LittleEndian.Uint64(h[:])>>11)/(1<<53) < fraction
}

// Claim is what a worker Claims about something that all workers compute alike: a result with this
// Digest, or that it cannot be computed.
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

// Claims are what workers Claim about one thing. The zero value holds none.
type Claims struct {
	Workers  []string          // ids of the workers that claim, in order
	ByWorker map[string]Claim  // by worker id
	Names    map[string]string // of the workers, for people
}

// Add notes a worker'w Claim, in place of an earlier one of its.
func (c *Claims) Add(w *tracker.Worker, what Claim) {
	if c.ByWorker == nil {
		c.ByWorker, c.Names = map[string]Claim{}, map[string]string{}
	}
	if _, ok := c.ByWorker[w.ID]; !ok {
		c.Workers = append(c.Workers, w.ID)
	}
	c.ByWorker[w.ID], c.Names[w.ID] = what, w.String()
}

// Has reports whether the worker Claims anything.
func (c *Claims) Has(w *tracker.Worker) bool {
	_, ok := c.ByWorker[w.ID]
	return ok
}

// Unanimous reports whether nobody contradicts the first Claim. There must be one.
func (c *Claims) Unanimous() bool {
	for _, o := range c.ByWorker {
		if o != c.ByWorker[c.Workers[0]] {
			return false
		}
	}
	return true
}

// Verdict is the Claim that at least two make, and more than make any other.
func (c *Claims) Verdict() (winner Claim, decided bool) {
	votes := map[Claim]int{}
	for _, o := range c.ByWorker {
		votes[o]++
	}
	for o, n := range votes {
		if n < 2 {
			continue
		}
		decided = true
		for other, m := range votes {
			if other != o && m >= n {
				decided = false
			}
		}
		if decided {
			return o, true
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

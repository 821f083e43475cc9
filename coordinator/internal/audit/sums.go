package audit

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/internal/checksum"
)

// SumReport is a rank's report of a step whose plan had a checksum seed.
type SumReport struct {
	Report   *coordpb.Report // It lists exactly the contributions that were requested.
	Shard    []int           // The micro-batches that the rank had to add. It audited the others.
	Numerics string
}

// NoRank marks a missing rank in a [Finding].
const NoRank = -1

// Finding is a reason not to trust the sums of a step.
type Finding struct {
	// Proven is set if the report of Rank contradicts itself, which no peer can cause. Otherwise Rank
	// and Peer are only suspects, and either or both may be NoRank.
	Proven     bool
	Rank, Peer int
	Problem    string // A predicate whose subject is the ranks, or a sentence if there are none.
}

// CheckSums verifies that every rank has applied the sum of the step's contributions. reports is
// indexed by rank. It returns nothing if so, and otherwise the findings of the first check that
// fails, which is the one that best locates the fault.
func CheckSums(reports []SumReport) (findings []Finding) {
	ledgers := make([]ledger, len(reports))
	for rank, r := range reports {
		var err error
		ledgers[rank], err = parseLedger(r, rank, len(reports))
		if err != nil {
			findings = append(findings, Finding{true, rank, NoRank, "reports " + err.Error()})
		} else if !ledgers[rank].balances() {
			findings = append(findings, Finding{true, rank, NoRank, "did not add its contributions to the sum"})
		}
	}

	for _, check := range []func([]ledger) []Finding{checkLinks, checkResults, checkTerms, checkTotal} {
		if len(findings) == 0 {
			findings = check(ledgers)
		}
	}
	return findings
}

// ledger holds the checksums in one rank's report; see allreduce.Trace.
type ledger struct {
	SumReport
	result result
	own    checksum.Sum         // What the rank had to add.
	terms  map[int]checksum.Sum // By micro-batch, including the audited ones.
	flows  map[int]flow         // By peer.
}

// result identifies the sums that a rank has applied.
type result struct {
	digest ids.Digest
	total  checksum.Sum
}

type flow struct{ sent, received phases }

type phases struct{ reduce, gather checksum.Sum }

func parseLedger(r SumReport, rank, ranks int) (l ledger, err error) {
	sums := r.Report.GetSums()
	if sums == nil {
		return l, errors.New("no checksums")
	}

	l = ledger{SumReport: r, terms: map[int]checksum.Sum{}, flows: map[int]flow{}}
	l.result.digest, err = ids.DigestOf(sums.Digest)
	parse := func(b []byte) checksum.Sum {
		sum, malformed := checksum.Parse(b)
		if malformed != nil {
			err = malformed
		}
		return sum
	}

	l.result.total = parse(sums.Total)
	l.own = parse(sums.Control)
	for _, c := range r.Report.Contributions {
		l.terms[int(c.MicroBatch)] = parse(c.Checksum)
	}
	for _, micro := range r.Shard {
		l.own = l.own.Plus(l.terms[micro])
	}

	for _, f := range sums.Flows {
		peer := int(f.Peer)
		_, duplicate := l.flows[peer]
		if duplicate || peer < 0 || peer >= ranks || peer == rank {
			return l, fmt.Errorf("unexpected checksums for rank %d", peer)
		}
		l.flows[peer] = flow{
			sent:     phases{parse(f.ReduceSent), parse(f.GatherSent)},
			received: phases{parse(f.ReduceReceived), parse(f.GatherReceived)},
		}
	}

	return l, err
}

// balances reports whether the rank's result is accounted for by its own contributions and by what
// it has exchanged.
func (l ledger) balances() bool {
	added := l.result.total
	for _, f := range l.flows {
		added = added.Plus(f.sent.reduce).Minus(f.received.reduce).Minus(f.received.gather)
	}
	return added == l.own
}

// checkLinks finds the pairs of ranks of which one has not received what the other has sent.
func checkLinks(ledgers []ledger) (findings []Finding) {
	for rank, l := range ledgers {
		for _, peer := range slices.Sorted(maps.Keys(l.flows)) {
			near := l.flows[peer]
			far, mutual := ledgers[peer].flows[rank]
			if mutual && peer < rank {
				continue // The link has been checked from its other end.
			}
			if near.sent != far.received || near.received != far.sent {
				findings = append(findings, Finding{false, rank, peer, "disagree about the sums that they exchanged"})
			}
		}
	}
	return findings
}

// checkResults finds the ranks whose result differs from the most common one.
func checkResults(ledgers []ledger) (findings []Finding) {
	votes := map[result]int{}
	common := ledgers[0].result
	for _, l := range ledgers {
		votes[l.result]++
		if votes[l.result] > votes[common] {
			common = l.result
		}
	}

	for rank, l := range ledgers {
		if l.result != common {
			findings = append(findings, Finding{false, rank, NoRank, "has another sum than its peers"})
		}
	}
	return findings
}

// checkTerms finds the ranks that have computed the same contribution, but different checksums.
func checkTerms(ledgers []ledger) (findings []Finding) {
	owners := map[int]int{}
	for rank, l := range ledgers {
		for _, micro := range l.Shard {
			owners[micro] = rank
		}
	}

	for rank, l := range ledgers {
		for _, micro := range slices.Sorted(maps.Keys(l.terms)) {
			owner := ledgers[owners[micro]]
			if owner.Numerics == l.Numerics && owner.terms[micro] != l.terms[micro] {
				problem := fmt.Sprintf("disagree about the checksum of micro-batch %d", micro)
				findings = append(findings, Finding{false, owners[micro], rank, problem})
				break
			}
		}
	}
	return findings
}

// checkTotal compares the result, on which the ranks agree, with the sum of all contributions.
func checkTotal(ledgers []ledger) []Finding {
	var want checksum.Sum
	for _, l := range ledgers {
		want = want.Plus(l.own)
	}

	if ledgers[0].result.total != want {
		return []Finding{{false, NoRank, NoRank, "the sum differs from that of the contributions"}}
	}
	if slices.ContainsFunc(ledgers, func(l ledger) bool { return l.Report.Sums.Diverged }) {
		return []Finding{{false, NoRank, NoRank, "a worker stopped the fit because the sums seemed to differ"}}
	}
	return nil
}

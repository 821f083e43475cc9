package audit

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/checksum"
)

func sumOf(n uint64) []byte { return checksum.Sum{n}.Bytes() }

// rightReports describes a step in which rank r contributes r+1 and audits the next rank. Rank 0
// sums the only chunk, and sends the result to the others.
func rightReports() (list []SumReport) {
	for rank := range 3 {
		sums := &coordpb.Sums{Digest: make([]byte, len(ids.Digest{})), Total: sumOf(6), Control: sumOf(0)}
		r := &coordpb.Report{Sums: sums}
		for _, micro := range []int{rank, (rank + 1) % 3} {
			c := &coordpb.Contribution{MicroBatch: int32(micro), Checksum: sumOf(uint64(micro + 1))}
			r.Contributions = append(r.Contributions, c)
		}
		list = append(list, SumReport{Report: r, Shard: []int{rank}})
	}

	for rank := 1; rank < 3; rank++ {
		addend := sumOf(uint64(rank + 1))
		list[rank].Report.Sums.Flows = []*coordpb.Flow{
			{ReduceSent: addend, ReduceReceived: sumOf(0), GatherSent: sumOf(0), GatherReceived: sumOf(6)},
		}
		list[0].Report.Sums.Flows = append(list[0].Report.Sums.Flows, &coordpb.Flow{
			Peer: int32(rank), ReduceSent: sumOf(0), ReduceReceived: addend,
			GatherSent: sumOf(6), GatherReceived: sumOf(0),
		})
	}
	return list
}

func TestCheckSums(t *testing.T) {
	// inflate makes rank 0 receive 1 more from rank 1, and all ranks apply the resulting sum.
	inflate := func(r []*coordpb.Report) {
		r[0].Sums.Flows[0].ReduceReceived = sumOf(3)
		for rank := range r {
			r[rank].Sums.Total = sumOf(7)
		}
		for rank := 1; rank < 3; rank++ {
			r[0].Sums.Flows[rank-1].GatherSent = sumOf(7)
			r[rank].Sums.Flows[0].GatherReceived = sumOf(7)
		}
	}

	for name, test := range map[string]struct {
		change func(r []*coordpb.Report)
		want   []Finding
	}{
		"no fault": {func([]*coordpb.Report) {}, nil},
		"a wrong addend": {func(r []*coordpb.Report) {
			inflate(r)
			r[1].Sums.Flows[0].ReduceSent = sumOf(3)
		}, []Finding{{Proven: true, Rank: 1, Peer: NoRank}}},
		"a wrong addend with its checksum": {func(r []*coordpb.Report) {
			inflate(r)
			r[1].Sums.Flows[0].ReduceSent = sumOf(3)
			r[1].Contributions[0].Checksum = sumOf(3)
		}, []Finding{{Rank: 1, Peer: 0}}},
		"a wrong partial sum": {inflate, []Finding{{Rank: 0, Peer: 1}}},
		"a wrong final sum for one peer": {func(r []*coordpb.Report) {
			r[2].Sums.Flows[0].GatherReceived = sumOf(7)
			r[2].Sums.Total = sumOf(7)
		}, []Finding{{Rank: 0, Peer: 2}}},
		"an error with a checksum of zero": {func(r []*coordpb.Report) {
			r[2].Sums.Digest[0]++
		}, []Finding{{Rank: 2, Peer: NoRank}}},
		"a fit that was stopped": {func(r []*coordpb.Report) {
			r[2].Sums.Diverged = true
		}, []Finding{{Rank: NoRank, Peer: NoRank}}},
		"no checksums": {func(r []*coordpb.Report) {
			r[0].Sums = nil
		}, []Finding{{Proven: true, Rank: 0, Peer: NoRank}}},
		"an unknown peer": {func(r []*coordpb.Report) {
			r[1].Sums.Flows[0].Peer = 3
		}, []Finding{{Proven: true, Rank: 1, Peer: NoRank}}},
	} {
		list := rightReports()
		test.change([]*coordpb.Report{list[0].Report, list[1].Report, list[2].Report})
		got := CheckSums(list)
		for i := range got {
			got[i].Problem = ""
		}
		assert.Equal(t, test.want, got, name)
	}
}

// Correct workers compute different digests from different states, so those must not be compared.
func TestClaimsFromAnotherStateAreDiscarded(t *testing.T) {
	var d Dispute
	d.AddFrom(ids.Digest{1}, &tracker.Worker{ID: "a"}, Claim{Digest: ids.Digest{1}})
	d.AddFrom(ids.Digest{2}, &tracker.Worker{ID: "b"}, Claim{Digest: ids.Digest{2}})
	d.AddFrom(ids.Digest{2}, &tracker.Worker{ID: "c"}, Claim{Digest: ids.Digest{2}})
	assert.Equal(t, []string{"b", "c"}, d.Workers)
}

// A faulty worker that reconnects under another ID must not outvote a correct one by itself.
func TestRenamedWorkerVotesOnce(t *testing.T) {
	session := func(requestedID, id, key string) *tracker.Worker {
		w := tracker.NewWorker(&coordpb.Hello{WorkerId: requestedID}, nil)
		w.ID = id
		w.Key = key
		return w
	}
	wrong := Claim{Digest: ids.Digest{1}}

	var c Claims
	c.Add(session("w", "w", "faulty"), wrong)
	c.Add(session("v", "v", "correct"), Claim{Digest: ids.Digest{2}})
	renamed := session("w", "w~faulty", "faulty")
	assert.False(t, c.CanVote(renamed))

	c.Add(renamed, wrong)
	_, decided := c.Verdict()
	assert.False(t, decided)

	connected := map[string]*tracker.Worker{"w": session("w", "w", "newcomer"), renamed.ID: renamed}
	assert.Same(t, renamed, c.Author("w", connected))
	assert.Nil(t, c.Author("v", connected))
}

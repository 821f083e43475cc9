package allreduce

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/allreduce/fixed"
)

// Generation identifies the membership of a group. It increases within a job.
type Generation uint64

// Step identifies a training step. It increases within a generation.
type Step uint64

// Pass numbers the all-reduces of a step that has several. It is 0 otherwise.
type Pass uint32

// operationID identifies an all-reduce within a generation.
type operationID struct {
	step Step
	pass Pass
}

// String returns the step and, unless it is 0, the pass.
func (id operationID) String() string {
	if id.pass == 0 {
		return fmt.Sprintf("step %d", id.step)
	}
	return fmt.Sprintf("step %d (pass %d)", id.step, id.pass)
}

func (id operationID) before(other operationID) bool {
	return id.step < other.step || id.step == other.step && id.pass < other.pass
}

// Rank is a member's zero-based index. In the ring algorithm, rank r sends to rank r+1 modulo the
// group size.
type Rank int

// Phase is one of the two halves of an all-reduce.
type Phase uint8

const (
	// Reduce is the reduce-scatter phase, which accumulates partial sums.
	Reduce Phase = 1
	// Gather is the all-gather phase, which distributes the final sums.
	Gather Phase = 2
)

func (p Phase) String() string {
	switch p {
	case Reduce:
		return "reduce"
	case Gather:
		return "gather"
	}
	return fmt.Sprintf("phase(%d)", uint8(p))
}

// noRank marks the missing peer of a hop that only sends or only receives.
const noRank Rank = -1

// hop is one exchange: a rank sends one chunk and then receives one. It adds the received chunk in
// the reduce phase and stores it in the gather phase. One of the two halves may be absent.
type hop struct {
	phase         Phase
	index         int  // index counts from 0 within the phase.
	to, from      Rank // Either may be noRank.
	send, receive int  // These are chunk indices.
}

// startsGather reports whether h is the first hop after its rank has completed a sum. In every
// schedule, that is the first gather hop of a segment, which has size-1 of them.
func (h hop) startsGather(size int) bool { return h.phase == Gather && h.index%(size-1) == 0 }

// schedule is the sequence of hops of one rank. The transport requires that a message sent in a hop
// is received in the peer's hop with the same phase and index.
type schedule struct {
	chunks int
	hops   []hop
}

// sendsTo reports whether a hop after the given one sends to rank.
func (s *schedule) sendsTo(rank Rank, after int) bool {
	return slices.ContainsFunc(s.hops[min(after+1, len(s.hops)):], func(h hop) bool { return h.to == rank })
}

// resends reports whether the given hop is in the gather phase, and the next one sends chunk.
func (s *schedule) resends(chunk, current int) bool {
	if s.hops[current].phase != Gather || current+1 == len(s.hops) {
		return false
	}
	next := s.hops[current+1]
	return next.to != noRank && next.send == chunk
}

// receivesFrom reports whether the given hop or a later one receives from rank.
func (s *schedule) receivesFrom(rank Rank, firstHop int) bool {
	return slices.ContainsFunc(s.hops[firstHop:], func(h hop) bool { return h.from == rank })
}

// ringSchedule returns the ring all-reduce, with size-1 hops per phase. It is bandwidth-optimal,
// transferring less than twice the vector per member, and so suits large vectors. A vector whose
// chunks would not fit in a message is divided into segments, which are reduced one after another.
//
// With three ranks, each starts with its own terms of three chunks, and sends to the next rank:
//
//	hop        rank 0 sends   rank 1 sends   rank 2 sends   the receiver
//	reduce 0   chunk 0        chunk 1        chunk 2        adds its term, and has two of three
//	reduce 1   chunk 2        chunk 0        chunk 1        adds its term, and has the sum
//	gather 0   chunk 1        chunk 2        chunk 0        stores the sum
//	gather 1   chunk 0        chunk 1        chunk 2        stores the sum, and has all three
//
// After its first hop, a rank sends the chunk that it has just received, so one missing rank stops
// all the others.
func ringSchedule(rank Rank, size, segments int) schedule {
	// Ranks and the chunks of a segment share one numbering: chunk(i) is rank+i modulo size.
	chunk := func(i int) int { return ((int(rank)+i)%size + size) % size }
	to := Rank(chunk(1))
	from := Rank(chunk(-1))
	s := schedule{chunks: size * segments}
	for segment := range segments {
		first := size * segment
		index := (size - 1) * segment
		for i := range size - 1 {
			s.hops = append(s.hops, hop{
				phase: Reduce, index: index + i,
				to: to, send: first + chunk(-i),
				from: from, receive: first + chunk(-i-1),
			})
		}
		// Chunk rank+1 of the segment is now summed over all ranks.
		for i := range size - 1 {
			s.hops = append(s.hops, hop{
				phase: Gather, index: index + i,
				to: to, send: first + chunk(1-i),
				from: from, receive: first + chunk(-i),
			})
		}
	}

	return s
}

// directSchedule returns the reduce-scatter and all-gather in which rank r sums chunk r. In each
// phase, a rank sends to all others before it waits for any, so the network is crossed only twice.
// A message's index is the distance from its sender to its receiver, less one.
func directSchedule(rank Rank, size int) schedule {
	s := schedule{chunks: size}
	own := int(rank)
	for _, phase := range []Phase{Reduce, Gather} {
		var receives []hop
		for i := range size - 1 {
			to := (own + 1 + i) % size
			from := (own + size - 1 - i) % size
			send, receive := to, own
			if phase == Gather {
				send, receive = own, from
			}
			s.hops = append(s.hops, hop{phase: phase, index: i, to: Rank(to), from: noRank, send: send})
			receives = append(receives, hop{phase: phase, index: i, to: noRank, from: Rank(from), receive: receive})
		}

		s.hops = append(s.hops, receives...)
	}

	return s
}

// span returns the half-open element range of a chunk when length elements are split into size
// chunks. Chunk lengths differ by at most one and may be zero.
func span(length, size, chunk int) (lo, hi int) {
	quotient, rest := length/size, length%size
	lo = chunk*quotient + min(chunk, rest)
	hi = lo + quotient
	if chunk < rest {
		hi++
	}
	return lo, hi
}

// chunkOf returns the half-open element range of one of the given number of chunks.
func chunkOf(acc *fixed.Accumulator, chunks, index int) (lo, hi int) {
	granule := acc.Granule()
	lo, hi = span((acc.Len()+granule-1)/granule, chunks, index)
	return min(lo*granule, acc.Len()), min(hi*granule, acc.Len())
}

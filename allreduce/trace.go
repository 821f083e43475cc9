package allreduce

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/dptune/dpt/internal/checksum"
)

// Trace records checksums of what one member exchanges in a series of all-reduces. The traces of
// all members show whether the sums are right, and on which link they went wrong. Whatever the
// peers send, a correct member's own addends have the checksum
//
//	Total + Σ (ReduceSent − ReduceReceived − GatherReceived)
//
// A Trace must not be used during an all-reduce, and is unspecified after one that fails. The
// methods that record a hop accept a nil receiver, and then do nothing.
type Trace struct {
	Total  checksum.Sum      // Total is the checksum of the results.
	Digest [sha256.Size]byte // Digest is a hash chain over the results.
	Flows  map[Rank]*Flow

	key       checksum.Key
	completed uint64
	gathered  []hop // gathered lists the current all-reduce's sends of final chunks.
}

// Flow holds the checksums of the chunks that were exchanged with one peer.
type Flow struct {
	ReduceSent, ReduceReceived checksum.Sum
	GatherSent, GatherReceived checksum.Sum
}

// NewTrace returns an empty trace. All members must use the same 32-byte seed.
func NewTrace(seed [32]byte) *Trace { return &Trace{key: seed, Flows: map[Rank]*Flow{}} }

// Key returns the key of the next all-reduce. Each has its own, so that errors cannot cancel.
func (t *Trace) Key() checksum.Key { return t.key.Derive(t.completed) }

// ChecksumOf returns the checksum of what [Accumulator.Add] adds for values at offset 0.
func ChecksumOf(key checksum.Key, values []float32) checksum.Sum {
	h := checksum.NewHasher(key, 0)
	for _, v := range values {
		w := fromFloat32(v)
		h.Add(w.lo, w.hi)
	}
	return h.Sum()
}

// Checksum returns the checksum of a longer vector that has the elements of a from offset on, and
// is zero elsewhere.
func (a *Accumulator) Checksum(key checksum.Key, offset int) checksum.Sum {
	return checksumWords(key, offset, a.words)
}

func checksumWords(key checksum.Key, offset int, words []word) checksum.Sum {
	h := checksum.NewHasher(key, offset)
	for _, w := range words {
		h.Add(w.lo, w.hi)
	}
	return h.Sum()
}

// chunkSum returns the checksum of a chunk of the running operation.
func (t *Trace) chunkSum(op *operation, chunk int) checksum.Sum {
	lo, hi := op.acc.chunk(op.plan.chunks, chunk)
	return checksumWords(t.Key(), lo, op.acc.words[lo:hi])
}

func (t *Trace) flow(peer Rank) *Flow {
	if t.Flows[peer] == nil {
		t.Flows[peer] = new(Flow)
	}
	return t.Flows[peer]
}

// sending records the chunk that h is about to send. A final chunk is recorded by finish instead,
// so that the receiver is known to have the same values as this member applies.
func (t *Trace) sending(op *operation, h hop) {
	switch {
	case t == nil:
	case h.phase == Gather:
		t.gathered = append(t.gathered, h)
	default:
		f := t.flow(h.to)
		f.ReduceSent = f.ReduceSent.Plus(t.chunkSum(op, h.send))
	}
}

// receiving is called before the chunk of h is applied. It returns what received needs.
func (t *Trace) receiving(op *operation, h hop) (before checksum.Sum) {
	if t == nil || h.phase == Gather {
		return before
	}
	return t.chunkSum(op, h.receive)
}

// received records the chunk of h after it has been applied.
func (t *Trace) received(op *operation, h hop, before checksum.Sum) {
	if t == nil {
		return
	}

	f := t.flow(h.from)
	got := t.chunkSum(op, h.receive).Minus(before)
	if h.phase == Gather {
		f.GatherReceived = f.GatherReceived.Plus(got)
	} else {
		f.ReduceReceived = f.ReduceReceived.Plus(got)
	}
}

// finish records the result of an operation.
func (t *Trace) finish(op *operation) {
	if t == nil {
		return
	}

	chunks := make([]checksum.Sum, op.plan.chunks)
	for i := range chunks {
		chunks[i] = t.chunkSum(op, i)
		t.Total = t.Total.Plus(chunks[i])
	}
	for _, h := range t.gathered {
		f := t.flow(h.to)
		f.GatherSent = f.GatherSent.Plus(chunks[h.send])
	}

	t.Digest = chainDigest(t.Digest, op.acc)
	t.gathered = nil
	t.completed++
}

func chainDigest(previous [sha256.Size]byte, acc *Accumulator) [sha256.Size]byte {
	h := sha256.New()
	b := append(make([]byte, 0, 4<<10), previous[:]...)
	for _, w := range acc.words {
		if len(b) == cap(b) {
			h.Write(b)
			b = b[:0]
		}
		b = binary.LittleEndian.AppendUint64(b, w.lo)
		b = binary.LittleEndian.AppendUint64(b, w.hi)
	}

	h.Write(b)
	return [sha256.Size]byte(h.Sum(nil))
}

// corrupt adds 1 to an element if Config.Corrupt asks for it, and reports whether it did.
func (n *Node) corrupt(phase Phase, acc *Accumulator, i int) bool {
	if n.config.Corrupt == nil || i >= acc.length() || !n.config.Corrupt(phase) {
		return false
	}
	err := acc.AddInt(i, 1)
	return err == nil
}

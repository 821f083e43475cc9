package replica

import (
	"errors"
	"slices"

	"github.com/dptune/dpt/coordinator/ids"
)

// A large trainer state is a blob outside the log, so raft does not carry it through a change of the
// members. The leader therefore asks the replicas which blobs they have, in a handshake just before
// each change. An earlier answer could be from a disk that has since been replaced.

// ErrStateMissing reports that a removal or a recovery would leave the job without its trainer state.
var ErrStateMissing = errors.New("the job would lose its trainer state")

// SetBlobs supplies a function that reports whether a blob is on this replica's disk. Until then, the
// replica counts as having none.
func (ms *Membership) SetBlobs(has func(ids.Digest) bool) { ms.hasBlob.Store(&has) }

// isStored reports whether a blob is on this replica's disk.
func (ms *Membership) isStored(b ids.Blob) bool {
	has := ms.hasBlob.Load()
	return has != nil && (*has)(b.Digest)
}

// heldBlobs returns the digests of the stored blobs that the state machine names. Any other blob may be
// deleted at any time.
func (ms *Membership) heldBlobs() (digests []string) {
	for _, b := range ms.node.machine.position.Load().blobs {
		if ms.isStored(b) {
			digests = append(digests, b.Digest.String())
		}
	}
	return digests
}

// holdsState reports whether a replica with the given blobs has all that a change must preserve. The
// caller holds ms.changing.
//
// An offered blob usually need not be preserved, because the leader commits it only once a majority of
// the voters has it. The leader may have counted them just before a change, but the majorities before and
// after one change overlap. Those of two changes may not, so an offer counts from its second change on.
func (ms *Membership) holdsState(digests []string) bool {
	at := ms.node.machine.position.Load()
	needed := at.committedBlobs
	if o := at.offer; o != nil && o == ms.offerAtLastChange && ms.isStored(o.Blob) {
		needed = at.blobs
	}
	return !slices.ContainsFunc(needed, func(b ids.Blob) bool { return !slices.Contains(digests, b.Digest.String()) })
}

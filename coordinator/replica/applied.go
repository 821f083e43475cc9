package replica

import (
	"io"

	"github.com/hashicorp/raft"
)

// What a replica has applied is committed, so every later leader has the same. raft 1.7 still
// compares it, in the log alone. Where a snapshot has replaced the entry, raft refuses the append
// and installs the leader's snapshot, even an older one, again and again. The replica then falls
// behind entries that it has deleted, and cannot start any more.

// skipApplied takes what is applied out of an append. It also bounds the commit index by the
// append's last entry (the Raft paper, figure 2): entries beyond it may be another leader's.
func skipApplied(m *raft.AppendEntriesRequest, applied uint64) {
	count := uint64(len(m.Entries))
	m.LeaderCommitIndex = min(m.LeaderCommitIndex, m.PrevLogEntry+count)
	if m.PrevLogEntry <= applied {
		m.Entries = m.Entries[min(applied-m.PrevLogEntry, count):]
		m.PrevLogEntry, m.PrevLogTerm = 0, 0 // nothing to compare
	}
}

// acknowledgeApplied acknowledges a leader's snapshot that holds nothing new to a replica of a
// term, and reports whether the message is one.
func acknowledgeApplied(rpc raft.RPC, term, applied uint64) bool {
	m, ok := rpc.Command.(*raft.InstallSnapshotRequest)
	if !ok || m.Term < term || m.LastLogIndex > applied {
		return false
	}
	_, err := io.Copy(io.Discard, rpc.Reader)
	rpc.Respond(&raft.InstallSnapshotResponse{RPCHeader: ownHeader, Term: m.Term, Success: err == nil}, err)
	return true
}

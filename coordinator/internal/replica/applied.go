package replica

import "github.com/hashicorp/raft"

// Applied entries are committed, so they match those of every later leader. raft 1.7 nevertheless
// compares them using only the log. If a snapshot has replaced an entry, raft rejects the append
// and repeatedly installs the leader's snapshot, even an older one. That rolls the replica back
// behind entries it has deleted and prevents it from restarting. This file works around the
// problem.

// skipApplied removes applied entries from an append. It also caps the commit index at the append's
// last entry (Raft paper, figure 2), because later entries may come from another leader.
func skipApplied(m *raft.AppendEntriesRequest, applied uint64) {
	count := uint64(len(m.Entries))
	m.LeaderCommitIndex = min(m.LeaderCommitIndex, m.PrevLogEntry+count)
	if m.PrevLogEntry <= applied {
		skipped := min(applied-m.PrevLogEntry, count)
		m.Entries = m.Entries[skipped:]
		// This disables the consistency check.
		m.PrevLogEntry = 0
		m.PrevLogTerm = 0
	}
}

// acknowledgeApplied acknowledges a snapshot that holds only applied entries, without installing
// it. It reports whether it handled rpc.
func acknowledgeApplied(rpc raft.RPC, term, applied uint64) bool {
	m, ok := rpc.Command.(*raft.InstallSnapshotRequest)
	if !ok || m.Term < term || m.LastLogIndex > applied {
		return false
	}
	rpc.Respond(&raft.InstallSnapshotResponse{RPCHeader: ownHeader, Term: m.Term, Success: true}, nil)
	return true
}

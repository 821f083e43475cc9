package replica

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSkipApplied(t *testing.T) {
	const applied, committed = 4, 6
	for _, c := range []struct {
		name                     string
		previous, last           uint64 // The request has the entries after previous, through last.
		wantPrevious, wantCommit uint64
		wantEntries              []uint64
	}{
		{"all entries are applied", 1, 3, 0, 3, nil},
		{"some entries are applied", 2, 5, 0, 5, []uint64{5}},
		{"the previous entry is applied", 4, 7, 0, 6, []uint64{5, 6, 7}},
		{"the previous entry may differ", 5, 6, 5, 6, []uint64{6}},
		{"there are no entries", 5, 5, 5, 5, nil},
	} {
		m := &raft.AppendEntriesRequest{PrevLogEntry: c.previous, LeaderCommitIndex: committed}
		for i := c.previous + 1; i <= c.last; i++ {
			m.Entries = append(m.Entries, &raft.Log{Index: i})
		}

		skipApplied(m, applied)

		var entries []uint64
		for _, entry := range m.Entries {
			entries = append(entries, entry.Index)
		}
		assert.Equal(t, c.wantEntries, entries, c.name)
		assert.Equal(t, c.wantPrevious, m.PrevLogEntry, c.name)
		assert.Equal(t, c.wantCommit, m.LeaderCommitIndex, c.name)
	}
}

func TestAcknowledgeApplied(t *testing.T) {
	const term, applied = 3, 6
	for _, c := range []struct {
		name       string
		term, last uint64
		want       bool
	}{
		{"a snapshot before the applied entry", 3, 5, true},
		{"a new leader's snapshot of the applied entry", 4, 6, true},
		{"a snapshot after the applied entry", 3, 7, false},
		{"a deposed leader's snapshot", 2, 5, false},
	} {
		responses := make(chan raft.RPCResponse, 1)
		m := &raft.InstallSnapshotRequest{Term: c.term, LastLogIndex: c.last}
		got := acknowledgeApplied(raft.RPC{Command: m, RespChan: responses}, term, applied)
		require.Equal(t, c.want, got, c.name)
		if got {
			response := (<-responses).Response.(*raft.InstallSnapshotResponse)
			assert.Truef(t, response.Success, "%s: a failure was reported to the leader", c.name)
		}
	}
}

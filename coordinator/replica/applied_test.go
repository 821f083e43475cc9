package replica

import (
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSkipApplied(t *testing.T) {
	const applied, committed = 4, 6
	for _, c := range []struct {
		name             string
		previous, last   uint64
		compared, commit uint64
		entries          []uint64
	}{
		{"all is applied", 1, 3, 0, 3, nil},
		{"some is applied", 2, 5, 0, 5, []uint64{5}},
		{"it follows what is applied", 4, 7, 0, 6, []uint64{5, 6, 7}},
		{"it follows an entry that may differ", 5, 6, 5, 6, []uint64{6}},
		{"it is empty", 5, 5, 5, 5, nil},
	} {
		m := &raft.AppendEntriesRequest{PrevLogEntry: c.previous, LeaderCommitIndex: committed}
		for i := c.previous + 1; i <= c.last; i++ {
			m.Entries = append(m.Entries, &raft.Log{Index: i})
		}
		skipApplied(m, applied)
		same := slices.EqualFunc(m.Entries, c.entries, func(l *raft.Log, i uint64) bool { return l.Index == i })
		require.True(t, same)
		assert.Equal(t, c.compared, m.PrevLogEntry)
		assert.Equal(t, c.commit, m.LeaderCommitIndex)
	}
}

func TestAcknowledgeApplied(t *testing.T) {
	const term, applied = 3, 6
	for _, c := range []struct {
		name       string
		term, last uint64
		want       bool
	}{
		{"older", 3, 5, true},
		{"as far, of a new leader", 4, 6, true},
		{"newer", 3, 7, false},
		{"of a deposed leader", 2, 5, false},
	} {
		data := strings.NewReader("state")
		responses := make(chan raft.RPCResponse, 1)
		m := &raft.InstallSnapshotRequest{Term: c.term, LastLogIndex: c.last}
		got := acknowledgeApplied(raft.RPC{Command: m, Reader: data, RespChan: responses}, term, applied)
		require.Equal(t, c.want, got, c.name)
		assert.Equalf(t, c.want, data.Len() == 0, "%s: %d bytes are unread", c.name, data.Len())
		if got {
			response := (<-responses).Response.(*raft.InstallSnapshotResponse)
			assert.Truef(t, response.Success, "%s: a failure was reported to the leader", c.name)
		}
	}
}

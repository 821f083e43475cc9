// Package replicatest starts replicas for tests, and makes the log entries of a small job.
package replicatest

import (
	"bytes"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/internal/replica"
)

// OpenLeader opens a single-node replica and waits until it is the leader. The caller closes it.
func OpenLeader(t testing.TB, dir string) *replica.Node {
	t.Helper()
	n, err := replica.Open(dir, replica.Storage{}, nil, 0, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	AwaitLeadership(t, n)
	return n
}

// AwaitLeadership waits until a replica leads and has applied its log.
func AwaitLeadership(t testing.TB, n *replica.Node) {
	t.Helper()
	for {
		select {
		case lead := <-n.Leadership():
			if lead {
				require.NoError(t, n.Barrier())
				return
			}
		case <-time.After(time.Minute):
			require.FailNow(t, "the replica does not lead")
		}
	}
}

// Commit commits entries in their order, one after another.
func Commit(t testing.TB, n *replica.Node, entries ...*fsmpb.Entry) {
	t.Helper()
	for _, e := range entries {
		require.NoError(t, n.Propose(e).Wait())
	}
}

// Start returns the entries that start a job of total steps, with a generation of one
// worker.
func Start(total int64) []*fsmpb.Entry {
	state := []byte("state 0")
	d := ids.SumState(state)
	job := &fsmpb.JobStarted{
		JobId:         "job",
		Spec:          []byte(`{}`),
		TotalSteps:    total,
		StepsPerEpoch: total,
		State:         state,
		StateDigest:   d[:],
	}

	generation := &fsmpb.GenerationStarted{Generation: 1, Members: []*fsmpb.Member{{Id: "w", Addr: "w:1"}}}
	return []*fsmpb.Entry{
		{Body: &fsmpb.Entry_JobStarted{JobStarted: job}},
		{Body: &fsmpb.Entry_GenerationStarted{GenerationStarted: generation}},
	}
}

// Steps returns step entries whose states are size bytes of 'A' + step%20.
func Steps(from, to int64, size int) (list []*fsmpb.Entry) {
	for t := from; t <= to; t++ {
		state := bytes.Repeat([]byte{byte('A' + t%20)}, size)
		d := ids.SumState(state)
		b := ids.Sum([]byte{byte(t)})
		list = append(list, &fsmpb.Entry{Body: &fsmpb.Entry_StepCommitted{StepCommitted: &fsmpb.StepCommitted{
			Generation:  1,
			Step:        t,
			BatchDigest: b[:],
			StateDigest: d[:],
			State:       state,
			LossSum:     1,
			Tokens:      1,
			Workers:     1,
		}}})
	}
	return list
}

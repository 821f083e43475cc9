package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/internal/fault"
)

// A faulty machine can fail a healthy job, whose user must not be told only to start over.
func TestFailedJobCanBeResumed(t *testing.T) {
	err := withRemedy(&coordinator.FailedError{Committed: 5, Total: 9})
	assert.ErrorContains(t, err, "pass --resume")
	assert.ErrorContains(t, err, "another --out or --state-dir")
	assert.True(t, fault.IsPermanent(err))
}

// A scheduler replaces a machine after exit code 4, and fails the job after 2 or 3. All replicas can meet one of
// these errors at once, and any of them may have the only copy of the job.
func TestCoordinatorAsksOnlyForARestart(t *testing.T) {
	badData := fault.Permanent(errors.New("no examples"))
	for _, failure := range []error{
		coordinator.ErrNoLeader, coordinator.ErrDiskHung, coordinator.ErrLoadHung, coordinator.ErrUndelivered,
		fmt.Errorf("%w, so %w", badData, coordinator.ErrOnlyThisReplica),
		&fs.PathError{Op: "write", Path: "raft.db", Err: syscall.ENOSPC},
		fault.Permanent(&fs.PathError{Op: "read", Path: "raft.db", Err: syscall.EIO}),
	} {
		cmd := Coordinator()
		cmd.Run = func(context.Context, cli.IO) error { return new(coordinatorOptions).explain(cmd, failure) }
		code := cli.Run(t.Context(), cmd, nil, cli.IO{Out: io.Discard, Err: io.Discard})
		assert.Equal(t, cli.ExitFailed, code, "%v", failure)
	}
}

// A cluster has an even number of members while it grows or shrinks, and a replica may restart meanwhile.
func TestPeersMayBeEven(t *testing.T) {
	o := coordinatorOptions{id: "a", peers: []string{"a=h1:7071", "b=h2:7071", "c=h3:7071", "d=h4:7071"}}
	var cfg coordinator.Config
	require.NoError(t, o.replication(Coordinator(), &cfg))
	assert.Len(t, cfg.Replication.Peers, 4)
}

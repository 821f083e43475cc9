package auth_test

import (
	"bytes"
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/net/guard"
	"github.com/dptune/dpt/internal/testutil"
)

// These tests check that the limits for unauthenticated peers do not stop a member.

func TestLongestChainTrains(t *testing.T) {
	var log auth.LogBuffer
	ca := auth.NewCA(t, "ca")
	leaf := auth.NewLeaf(t, ca, "member", auth.Start)
	files := auth.WriteFiles(t, leaf, ca)
	copies := (guard.MaxChain - len(leaf.Cert.Raw)) / len(ca.Cert.Raw)
	testutil.WriteFile(t, files.Cert, append(bytes.Clone(leaf.CertPEM), bytes.Repeat(ca.CertPEM, copies)...))
	conf := auth.MustOpen(t, files, auth.NewClock(), &log)

	r := coordinate(t, quickJob(t), conf, 2, log.Logger())
	r.work(conf, "a", log.Logger())
	r.work(conf, "b", log.Logger())
	assert.NotEmpty(t, r.prompt())
	assert.NotContains(t, log.String(), "relay")
}

// A follower relays all of its clients on one connection, whose first calls may be concurrent.
func TestManyWatchersShareANewConnection(t *testing.T) {
	j := startJoinable(t)
	jobs := coordpb.NewJobServiceClient(j.connectAs(j.mustJoin(j.create(time.Hour))))

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var watchers sync.WaitGroup
	for range 160 {
		watchers.Go(func() {
			stream, err := jobs.Watch(ctx, &coordpb.WatchJob{})
			if assert.NoError(t, err) {
				_, err = stream.Recv()
				assert.NoError(t, err)
			}
		})
	}
	watchers.Wait()

	_, err := jobs.Steps(ctx, &coordpb.ListSteps{})
	assert.NoError(t, err)
}

func TestFirstRequestOfAMemberMayBeLarge(t *testing.T) {
	j := startJoinable(t)
	member := j.mustJoin(j.create(time.Hour))

	// Until the job runs, the coordinator answers Unavailable, as it does to a request that it will not read.
	updates, err := coordpb.NewJobServiceClient(j.connectAs(member)).Watch(t.Context(), &coordpb.WatchJob{})
	require.NoError(t, err)
	for running := false; !running; {
		update, err := updates.Recv()
		require.NoError(t, err)
		running = update.GetJob().GetStatus() == coordpb.StatusRunning
	}

	jobs := coordpb.NewJobServiceClient(j.connectAs(member))
	stream, err := jobs.ReadFile(t.Context(), &coordpb.ReadJobFile{Path: strings.Repeat("x", 200<<10)})
	require.NoError(t, err)
	_, err = stream.Recv()
	assert.ErrorContains(t, err, "the job has saved no trained adapter yet", "the request should be read")
}

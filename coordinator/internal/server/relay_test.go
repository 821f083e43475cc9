package server

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/testutil"
)

// silentLeader accepts watchers and never sends them an update.
type silentLeader struct {
	coordpb.UnimplementedJobServiceServer
}

func (silentLeader) Watch(_ *coordpb.WatchJob, stream coordpb.JobService_WatchServer) error {
	<-stream.Context().Done()
	return nil
}

// newTestLink returns a link on which every address leads to a silentLeader.
func newTestLink(t *testing.T) *leaderLink {
	testutil.Watchdog(t)
	listener := testutil.Listen(t)
	server := grpc.NewServer()
	coordpb.RegisterJobServiceServer(server, silentLeader{})
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)

	link := &leaderLink{dial: func(string) (*grpc.ClientConn, error) {
		return grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	}}
	t.Cleanup(link.close)
	return link
}

func TestClosedLinkReachesNoLeader(t *testing.T) {
	link := newTestLink(t)
	link.close()
	conn, err := link.connect("successor")
	require.NoError(t, err)
	assert.Nil(t, conn)
}

// A watcher takes Canceled for the end of its process, and would not follow the new leader.
func TestChangeOfLeaderIsNotACancellation(t *testing.T) {
	link := newTestLink(t)
	conn, err := link.connect("old")
	require.NoError(t, err)
	jobs := coordpb.NewJobServiceClient(conn)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	canceled, err := jobs.Watch(ctx, &coordpb.WatchJob{})
	require.NoError(t, err)
	interrupted, err := jobs.Watch(t.Context(), &coordpb.WatchJob{})
	require.NoError(t, err)

	cancel()
	_, err = canceled.Recv()
	assert.Equal(t, codes.Canceled, status.Code(err), "a stream that its caller has canceled")

	_, err = link.connect("new")
	require.NoError(t, err)
	_, err = interrupted.Recv()
	assert.Equal(t, codes.Unavailable, status.Code(err), "an open stream")
	_, err = jobs.Watch(t.Context(), &coordpb.WatchJob{})
	assert.Equal(t, codes.Unavailable, status.Code(err), "a new stream")
	_, err = jobs.Steps(t.Context(), &coordpb.ListSteps{})
	assert.Equal(t, codes.Unavailable, status.Code(err), "a unary call")
}

func TestWatcherOfAFormerLeaderIsReleased(t *testing.T) {
	link := newTestLink(t)
	conn, err := link.connect("old")
	require.NoError(t, err)
	stream, err := coordpb.NewJobServiceClient(conn).Watch(t.Context(), &coordpb.WatchJob{})
	require.NoError(t, err)

	link.keepOnly("old")
	require.NoError(t, stream.Context().Err(), "the leader has not changed")

	link.keepOnly("new")
	_, err = stream.Recv()
	assert.Equal(t, codes.Unavailable, status.Code(err))
}

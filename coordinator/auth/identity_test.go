package auth_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/coordpb"
)

func (j *joinable) connectAs(m *auth.Member) *grpc.ClientConn {
	creds := m.ForPeer(auth.Replica).ClientCredentials("", false)
	conn, err := grpc.NewClient(j.addr, grpc.WithTransportCredentials(creds))
	require.NoError(j.t, err)
	j.t.Cleanup(func() { conn.Close() })
	return conn
}

// hello opens a session as worker w, and waits for the first response.
func (j *joinable) hello(conn *grpc.ClientConn) coordpb.Coordinator_SessionClient {
	ctx, cancel := context.WithCancel(context.Background())
	j.t.Cleanup(cancel)
	stream, err := coordpb.NewCoordinatorClient(conn).Session(ctx)
	require.NoError(j.t, err)

	m := &coordpb.Hello{Protocol: coordpb.ProtocolVersion, Version: "v", WorkerId: "w", Addr: "h:1", Host: "h"}
	require.NoError(j.t, stream.Send(&coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Hello{Hello: m}}))
	_, err = stream.Recv()
	require.NoError(j.t, err)
	return stream
}

// receive returns the next message of one kind, and fails if the session ends first. Others may
// precede it, because the job may start at any moment.
func receive[Body any](
	t *testing.T, session coordpb.Coordinator_SessionClient, bodyOf func(*coordpb.CoordinatorMessage) *Body,
) *Body {
	t.Helper()
	for {
		message, err := session.Recv()
		require.NoError(t, err)
		if body := bodyOf(message); body != nil {
			return body
		}
	}
}

// A second worker with the same ID, host and address joins at once, and the first keeps its
// session.
func TestClaimedIDEndsNoSession(t *testing.T) {
	j := startJoinable(t)
	token := j.create(time.Hour)
	firstConn := j.connectAs(j.mustJoin(token))
	secondConn := j.connectAs(j.mustJoin(token))

	// The sessions send no heartbeats, so nothing slow may come between them.
	first := j.hello(firstConn)
	second := j.hello(secondConn)

	notice := receive(t, second, (*coordpb.CoordinatorMessage).GetNotice)
	assert.Contains(t, notice.GetText(), "knows this one as w~")
	receive(t, first, (*coordpb.CoordinatorMessage).GetHeartbeat)
}

// The server counts a key's sessions, including those that have not sent a hello.
func TestSessionsPerKeyAreLimited(t *testing.T) {
	const limit = 8
	j := startJoinable(t)
	token := j.create(time.Hour)
	conn := j.connectAs(j.mustJoin(token))
	j.hello(conn)

	ended := make(chan error, limit)
	for range limit {
		stream, err := coordpb.NewCoordinatorClient(conn).Session(t.Context())
		require.NoError(t, err)
		go func() { ended <- stream.RecvMsg(new(coordpb.CoordinatorMessage)) }()
	}

	assert.ErrorContains(t, await(t, ended, "the rejection"), "its limit of 8 sessions")
	j.hello(j.connectAs(j.mustJoin(token))) // Another key of the same token is not affected.
}

// Revocation ends streams that send nothing, whether their handlers wait for a message or not.
func TestRevocationEndsIdleStreams(t *testing.T) {
	j := startJoinable(t)
	token := j.create(time.Hour)
	conn := j.connectAs(j.mustJoin(token))
	j.hello(conn)
	tunnel, err := coordpb.NewCoordinatorClient(conn).Tunnel(t.Context())
	require.NoError(t, err)
	upload, err := coordpb.NewBlobsClient(conn).Store(t.Context())
	require.NoError(t, err)

	_, err = j.admin.Revoke(t.Context(), &coordpb.RevokeToken{Id: strings.Split(token, ".")[1]})
	require.NoError(t, err)

	_, err = tunnel.Recv()
	assert.Equal(t, codes.PermissionDenied, status.Code(err), err)
	ended := make(chan error, 1)
	go func() { ended <- upload.RecvMsg(new(coordpb.StoredBlob)) }()
	assert.Error(t, await(t, ended, "the end of the upload"))
}

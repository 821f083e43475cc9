package auth_test

import (
	"context"
	"fmt"
	"io"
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
	"github.com/dptune/dpt/internal/net/certs"
	"github.com/dptune/dpt/internal/net/dial"
	"github.com/dptune/dpt/internal/testutil"
)

// Each kind of call is attempted with each role, and with a certificate that has none.
func TestRoles(t *testing.T) {
	var log auth.LogBuffer
	ca := auth.NewCA(t, "ca")
	c := auth.NewClock()
	holder := func(granted ...auth.Role) *auth.Transport {
		name := "holder" + strings.ReplaceAll(auth.JoinRoles(granted), ", ", "-")
		var roles []string
		for _, r := range granted {
			roles = append(roles, string(r))
		}
		leaf, err := certs.Issue(ca, []string{name}, roles, certs.ValidFor(auth.Start, time.Hour))
		require.NoError(t, err)
		return auth.MustOpen(t, auth.WriteFiles(t, leaf, ca), c, &log)
	}

	server := holder(auth.Replica)
	r := coordinate(t, quickJob(t), server, 1, log.Logger())
	raft := testutil.Listen(t)
	auth.Echo(t, server.RequireRole(auth.Replica).Listen(raft, "replicas", "dpt-test"))

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()

	calls := map[string]func(*auth.Transport, *grpc.ClientConn) error{
		"add a replica": func(_ *auth.Transport, conn *grpc.ClientConn) error {
			_, err := coordpb.NewReplicasClient(conn).Add(ctx, &coordpb.AddReplica{})
			return err
		},
		"read the status": func(_ *auth.Transport, conn *grpc.ClientConn) error {
			_, err := coordpb.NewJobServiceClient(conn).Status(ctx, &coordpb.GetStatus{})
			return err
		},
		"work": func(_ *auth.Transport, conn *grpc.ClientConn) error {
			s, err := coordpb.NewCoordinatorClient(conn).Session(ctx)
			if err == nil {
				err = s.CloseSend()
			}
			if err == nil {
				_, err = s.Recv()
			}
			return err
		},
		"speak raft": func(conf *auth.Transport, _ *grpc.ClientConn) error {
			conn, err := conf.Dial(ctx, raft.Addr().String(), "dpt-test")
			if err != nil {
				return status.Error(codes.PermissionDenied, err.Error())
			}
			defer conn.Close()
			_, err = io.WriteString(conn, "x")
			if err == nil {
				_, err = io.ReadFull(conn, make([]byte, 1))
			}
			return err
		},
	}

	for _, test := range []struct {
		granted []auth.Role
		does    string
	}{
		{[]auth.Role{auth.Worker}, "work"},
		{[]auth.Role{auth.Replica}, "speak raft, read the status"},
		{[]auth.Role{auth.User}, "read the status"},
		{[]auth.Role{auth.Admin}, "add a replica, read the status"},
		{nil, "read the status, work"},
	} {
		conf := holder(test.granted...)
		creds := conf.ClientCredentials("the coordinator", false)
		conn, err := dial.Client(r.addr, nil, grpc.WithTransportCredentials(creds))
		require.NoError(t, err)
		for what, call := range calls {
			err := call(conf, conn)
			allowed := status.Code(err) != codes.PermissionDenied
			assert.Equalf(t, strings.Contains(test.does, what), allowed,
				"roles %q, action %s: got %v; want permission only to %s",
				auth.JoinRoles(test.granted), what, fmt.Sprint(err), test.does)
		}

		conn.Close()
	}
}

package tlsconf

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/roles"
	"github.com/dptune/dpt/internal/certs"
	"github.com/dptune/dpt/internal/dial"
	"github.com/dptune/dpt/internal/testutil"
)

// TestRoles calls what a worker, a replica, a user and an admin call, with the certificate of each
// and with one that names no role.
func TestRoles(t *testing.T) {
	var log record
	ca, c := newCA(t, "ca"), newClock()
	holder := func(may ...roles.Role) *Conf {
		name := "holder" + strings.ReplaceAll(roles.Join(may), ", ", "-")
		leaf, err := certs.Issue(ca, []string{name}, may, certs.ValidFor(start, time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		return open(t, files(t, leaf, ca), c, &log)
	}
	server := holder(roles.Replica)
	r := coordinate(t, server, 1, log.logger())
	raft := testutil.Listen(t)
	echo(t, server.Only(roles.Replica).Listen(raft, "replicas", "dpt-test"))

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	calls := map[string]func(*Conf, *grpc.ClientConn) error{
		"add a replica": func(_ *Conf, conn *grpc.ClientConn) error {
			_, err := coordpb.NewReplicasClient(conn).Add(ctx, &coordpb.AddReplica{})
			return err
		},
		"list the jobs": func(_ *Conf, conn *grpc.ClientConn) error {
			_, err := coordpb.NewJobsClient(conn).List(ctx, &coordpb.ListJobs{})
			return err
		},
		"work": func(_ *Conf, conn *grpc.ClientConn) error {
			s, err := coordpb.NewCoordinatorClient(conn).Session(ctx)
			if err == nil {
				err = s.CloseSend()
			}
			if err == nil {
				_, err = s.Recv()
			}
			return err
		},
		"speak raft": func(conf *Conf, _ *grpc.ClientConn) error {
			conn, err := conf.Dial(ctx, raft.Addr().String(), "dpt-test")
			if err != nil {
				return status.Error(codes.PermissionDenied, err.Error())
			}
			defer conn.Close()
			if _, err = io.WriteString(conn, "x"); err == nil {
				_, err = io.ReadFull(conn, make([]byte, 1))
			}
			return err
		},
	}
	for _, test := range []struct {
		may  []roles.Role
		does string
	}{
		{[]roles.Role{roles.Worker}, "work"},
		{[]roles.Role{roles.Replica}, "speak raft, list the jobs"},
		{[]roles.Role{roles.User}, "list the jobs"},
		{[]roles.Role{roles.Admin}, "add a replica, list the jobs"},
		{nil, "list the jobs, work"},
	} {
		conf := holder(test.may...)
		creds := conf.ClientCredentials("the coordinator", false)
		conn, err := dial.Client(r.addr, nil, grpc.WithTransportCredentials(creds))
		if err != nil {
			t.Fatal(err)
		}
		for what, call := range calls {
			err := call(conf, conn)
			if allowed := status.Code(err) != codes.PermissionDenied; allowed != strings.Contains(test.does, what) {
				t.Errorf("a certificate of the roles %q wants to %s: %v; want that it may only %s",
					roles.Join(test.may), what, fmt.Sprint(err), test.does)
			}
		}
		conn.Close()
	}
}

package server

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"google.golang.org/grpc"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestEveryMethodRequiresRole(t *testing.T) {
	for _, Server := range []grpc.ServiceDesc{
		coordpb.Coordinator_ServiceDesc,
		coordpb.Replicas_ServiceDesc,
		coordpb.JobService_ServiceDesc,
		coordpb.Blobs_ServiceDesc,
		coordpb.Models_ServiceDesc,
		coordpb.Tokens_ServiceDesc,
	} {
		var names []string
		for _, m := range Server.Methods {
			names = append(names, m.MethodName)
		}

		for _, s := range Server.Streams {
			names = append(names, s.StreamName)
		}

		for _, name := range names {
			method := "/" + Server.ServiceName + "/" + name
			if method != joinMethod {
				assert.NotEmptyf(t, requiredRoles[method], "%s cannot be called with TLS without a role", method)
			}
		}
	}
}

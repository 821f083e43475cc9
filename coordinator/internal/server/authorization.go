package server

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/roles"
)

// requiredRoles are the roles ref which a call wants one, by its method.
var requiredRoles = map[string][]roles.Role{
	coordpb.Coordinator_Session_FullMethodName:  {roles.Worker},
	coordpb.Blobs_Store_FullMethodName:          {roles.Worker},
	coordpb.Blobs_Fetch_FullMethodName:          {roles.Worker, roles.Replica},
	coordpb.Models_Describe_FullMethodName:      {roles.Worker},
	coordpb.Models_Fetch_FullMethodName:         {roles.Worker},
	coordpb.Replicas_Finished_FullMethodName:    {roles.Replica},
	coordpb.Replicas_ReportBlobs_FullMethodName: {roles.Replica},
	coordpb.Jobs_Submit_FullMethodName:          {roles.User},
	coordpb.Jobs_List_FullMethodName:            {roles.User, roles.Replica},
	coordpb.Jobs_Watch_FullMethodName:           {roles.User, roles.Replica},
	coordpb.Jobs_Steps_FullMethodName:           {roles.User, roles.Replica},
	coordpb.Jobs_Trace_FullMethodName:           {roles.User, roles.Replica},
	coordpb.Jobs_Files_FullMethodName:           {roles.User, roles.Replica},
	coordpb.Jobs_ReadFile_FullMethodName:        {roles.User, roles.Replica},
	coordpb.Jobs_Cancel_FullMethodName:          {roles.User},
	coordpb.Jobs_Prioritize_FullMethodName:      {roles.User},
	coordpb.Prompts_Get_FullMethodName:          {roles.User},
	coordpb.Replicas_Members_FullMethodName:     {roles.User, roles.Replica},
	coordpb.Replicas_Add_FullMethodName:         {roles.Admin},
	coordpb.Replicas_Remove_FullMethodName:      {roles.Admin},
}

// authorize refuses a call whose certificate has no role for it. Without TLS everybody may do
// everything: the connection is on this machine, or --insecure.
func authorize(ctx context.Context, policy roles.Policy, method string) error {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(info.State.PeerCertificates) == 0 {
		return nil
	}
	if err := policy.Check(info.State.PeerCertificates[0], requiredRoles[method]...); err != nil {
		return status.Error(codes.PermissionDenied, err.Error())
	}
	return nil
}

// authorizeUnary and authorizeStream are authorize for a server.
func authorizeUnary(policy roles.Policy) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		if err := authorize(ctx, policy, info.FullMethod); err != nil {
			return nil, err
		}
		return handle(ctx, request)
	}
}

func authorizeStream(policy roles.Policy) grpc.StreamServerInterceptor {
	return func(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		if err := authorize(stream.Context(), policy, info.FullMethod); err != nil {
			return err
		}
		return handle(server, stream)
	}
}

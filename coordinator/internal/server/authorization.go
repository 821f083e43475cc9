package server

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/coordpb"
)

// requiredRoles lists the roles that may call each method.
var requiredRoles = map[string][]auth.Role{
	coordpb.Coordinator_Session_FullMethodName:  {auth.Worker},
	coordpb.Blobs_Store_FullMethodName:          {auth.Worker},
	coordpb.Blobs_Fetch_FullMethodName:          {auth.Worker, auth.Replica},
	coordpb.Models_Describe_FullMethodName:      {auth.Worker},
	coordpb.Models_Fetch_FullMethodName:         {auth.Worker},
	coordpb.Replicas_Finished_FullMethodName:    {auth.Replica},
	coordpb.Replicas_ReportBlobs_FullMethodName: {auth.Replica},
	coordpb.Jobs_Submit_FullMethodName:          {auth.User},
	coordpb.Jobs_List_FullMethodName:            {auth.User, auth.Replica},
	coordpb.Jobs_Watch_FullMethodName:           {auth.User, auth.Replica},
	coordpb.Jobs_Steps_FullMethodName:           {auth.User, auth.Replica},
	coordpb.Jobs_Files_FullMethodName:           {auth.User, auth.Replica},
	coordpb.Jobs_ReadFile_FullMethodName:        {auth.User, auth.Replica},
	coordpb.Jobs_Cancel_FullMethodName:          {auth.User},
	coordpb.Jobs_Prioritize_FullMethodName:      {auth.User},
	coordpb.Jobs_Resume_FullMethodName:          {auth.User},
	coordpb.Replicas_Members_FullMethodName:     {auth.User, auth.Replica},
	coordpb.Replicas_Add_FullMethodName:         {auth.Admin},
	coordpb.Replicas_Remove_FullMethodName:      {auth.Admin},
}

// authorize rejects a call unless the client certificate has a required role. Without TLS, which
// requires loopback or an explicit opt-out, all calls are allowed.
func authorize(ctx context.Context, policy auth.Policy, method string) error {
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

func authorizeUnary(policy auth.Policy) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		if err := authorize(ctx, policy, info.FullMethod); err != nil {
			return nil, err
		}
		return handle(ctx, request)
	}
}

func authorizeStream(policy auth.Policy) grpc.StreamServerInterceptor {
	return func(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		if err := authorize(stream.Context(), policy, info.FullMethod); err != nil {
			return err
		}
		return handle(server, stream)
	}
}

package allreduce

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// reachMethod is deliberately not implemented: an Unimplemented status proves that the node is
// reachable.
const reachMethod = "/" + serviceName + "/Reach"

// Reach checks that a peer accepts a connection made the same way as in Join.
func (n *Node) Reach(ctx context.Context, peer Member) error {
	conn, err := n.client(peer)
	if err != nil {
		return err
	}
	defer conn.Close()

	stream, err := conn.NewStream(ctx, &streamDesc, reachMethod)
	if err == nil {
		err = stream.RecvMsg(new(inbound))
	}
	if status.Code(err) == codes.Unimplemented {
		return nil
	}

	if n.config.Refusal != nil {
		if refused := n.config.Refusal(peer.Addr); refused != nil {
			return refused
		}
	}
	return plainError(err)
}

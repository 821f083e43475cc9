package allreduce

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/internal/dial"
)

// reachMethod is deliberately not implemented: an Unimplemented status proves that the node is
// reachable.
const reachMethod = "/" + serviceName + "/Reach"

// Reach checks that the node at addr (HOST:PORT) accepts a connection made the same way as in Join.
func (n *Node) Reach(ctx context.Context, addr string) error {
	conn, err := dial.Client(addr, n.dial, dialOptions(n.config)...)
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
		if refused := n.config.Refusal(addr); refused != nil {
			return refused
		}
	}
	return plainError(err)
}

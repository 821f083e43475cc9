package allreduce

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/internal/dial"
)

// reachMethod is served by no node: the answer says so, and with it that a node is there.
const reachMethod = "/" + serviceName + "/Reach"

// Reach connects to the node at addr, HOST:PORT, as Join does to a neighbour's, and returns why it
// cannot. ctx bounds the attempt.
func (n *Node) Reach(ctx context.Context, addr string) error {
	conn, err := dial.Client(addr, n.config.Dial, dialOptions(n.config)...)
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
